package localcluster

import (
	"syscall"
)

// childAttr returns attributes for a child in a process group of its own, so that Ctrl-C
// reaches only the parent. The kernel kills the child when the thread that forked it ends;
// see forkThread.
func childAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
