//go:build !linux

package torture

import "syscall"

func newSandbox(int) sandbox { return noSandbox{why: "only Linux has namespaces"} }

func busyAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
