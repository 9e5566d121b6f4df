package stream

import (
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// receiverProcess is the WAL receiver of a direct stream. Unlike a process ID, it never means a later process.
type receiverProcess struct{ pidfd *os.File }

// CanWatch returns nil if this system lets a node wait for the exit of a process that is not its child.
var CanWatch = sync.OnceValue(func() error {
	p, err := openProcess(os.Getpid())
	if err != nil {
		return fmt.Errorf("direct streams need the system call pidfd_open of Linux 5.3: %w", err)
	}
	p.close()
	return nil
})

// peerOf returns the process that has connected, or the zero value.
func peerOf(conn *net.UnixConn) (peer client) {
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			if ids, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
				peer = client{pid: int(ids.Pid), uid: ids.Uid}
			}
		})
	}
	return peer
}

func openProcess(pid int) (receiverProcess, error) {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return receiverProcess{}, err
	}
	if err := unix.SetNonblock(fd, true); err != nil { // so that a wait needs no thread
		return receiverProcess{}, errors.Join(err, unix.Close(fd))
	}
	return receiverProcess{os.NewFile(uintptr(fd), "pidfd")}, nil
}

// signal sends a signal, unless the process has exited.
func (p receiverProcess) signal(signal syscall.Signal) {
	if raw, err := p.pidfd.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = unix.PidfdSendSignal(int(fd), signal, nil, 0) })
	}
}

// awaitExit returns when the process has exited, even if its parent has not noticed that yet.
func (p receiverProcess) awaitExit() {
	exited := func(fd uintptr) bool {
		n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0) //nolint:gosec // a descriptor
		return n > 0
	}
	raw, err := p.pidfd.SyscallConn()
	if err == nil && raw.Read(exited) == nil {
		return
	}
	for !exited(p.pidfd.Fd()) { // Go's poller has refused the descriptor
		time.Sleep(pace.PollUrgent)
	}
}

func (p receiverProcess) close() { _ = p.pidfd.Close() }
