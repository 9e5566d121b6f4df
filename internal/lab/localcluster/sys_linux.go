package localcluster

import (
	"fmt"
	"io"
	"net"
	"syscall"
)

// reservePort keeps other clusters from using a port, even while its node is down. The
// reservation is an abstract socket, which the kernel removes when this process ends.
func reservePort(port int) (io.Closer, error) {
	return net.Listen("unix", fmt.Sprintf("@aiondb-ha-port-%d", port))
}

// childAttr returns attributes for a child in a process group of its own, so that Ctrl-C
// reaches only the parent. The kernel kills the child when the thread that forked it ends;
// see forkThread.
func childAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
