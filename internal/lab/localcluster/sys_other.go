//go:build unix && !linux

package localcluster

import (
	"io"
	"syscall"
)

// reservePort does nothing, because this system has no reservation that ends with the
// process.
func reservePort(int) (io.Closer, error) { return nothingHeld{}, nil }

// childAttr returns attributes for a child in a process group of its own. When the parent
// ends, the standard input of the child ends too, which the child notices.
func childAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

type nothingHeld struct{}

func (nothingHeld) Close() error { return nil }
