package aiondb

import "syscall"

// manyLoopbacks means that all of 127.0.0.0/8 is usable without configuration.
const manyLoopbacks = true

// childAttributes makes a child end with the thread that starts it, and keeps a terminal's signals from it.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
