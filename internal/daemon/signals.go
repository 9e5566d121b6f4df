package daemon

import (
	"context"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
)

// The C library replaces these functions before a node starts. Its threads must block all signals, but os/signal
// starts a thread that does not, and a child of os/exec inherits the blocked signals.
var (
	// NotifyReload sends each SIGHUP to reload until stop is called. It drops a signal if reload is full.
	NotifyReload = func(reload chan<- os.Signal) (stop func()) {
		signal.Notify(reload, syscall.SIGHUP)
		return func() { signal.Stop(reload) }
	}

	// RunCommand runs the role command until it ends or the context is done, and returns its output.
	RunCommand = func(_ context.Context, cmd *exec.Cmd) ([]byte, error) { return cmd.CombinedOutput() }
)
