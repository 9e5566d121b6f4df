//go:build !linux

package aiondb

import "syscall"

const manyLoopbacks = false

func childAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
