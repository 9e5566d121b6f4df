//go:build !linux

package stream

import (
	"errors"
	"net"
	"syscall"
)

// receiverProcess is never opened on this system.
type receiverProcess struct{}

// CanWatch returns why a node on this system cannot fence a direct stream.
func CanWatch() error { return errors.New("direct streams need Linux") }

func peerOf(*net.UnixConn) client { return client{} }

func openProcess(int) (receiverProcess, error) { return receiverProcess{}, CanWatch() }

func (receiverProcess) signal(syscall.Signal) {}

func (receiverProcess) awaitExit() {}

func (receiverProcess) close() {}
