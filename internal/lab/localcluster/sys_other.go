//go:build unix && !linux

package localcluster

import (
	"syscall"
)

// childAttr returns attributes for a child in a process group of its own. When the parent
// ends, the standard input of the child ends too, which the child notices.
func childAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
