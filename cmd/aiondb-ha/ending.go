package main

import (
	"context"
	"os"
	"os/signal"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// endingSignals end a local cluster. They include those for a closed terminal and a
// closed pipe.
var endingSignals = []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE}

// untilEnded is like signal.NotifyContext for endingSignals. SIGPIPE counts only if the output is closed: a write to
// the socket of a killed node raises it too.
func untilEnded(parent context.Context) (ctx context.Context, stop func()) {
	ctx, cancel := context.WithCancel(parent)
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, endingSignals...)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for ctx.Err() == nil {
			select {
			case sig := <-signals:
				if sig != syscall.SIGPIPE || outputClosed() {
					cancel()
				}
			case <-ctx.Done():
			}
		}
	})
	return ctx, func() { signal.Stop(signals); cancel(); watcher.Wait() }
}

// outputClosed reports whether standard output or standard error has lost its reader.
func outputClosed() bool {
	outputs := []unix.PollFd{{Fd: 1, Events: unix.POLLOUT}, {Fd: 2, Events: unix.POLLOUT}}
	_, _ = unix.Poll(outputs, 0) // after an error, the next write raises the signal again
	return (outputs[0].Revents|outputs[1].Revents)&(unix.POLLERR|unix.POLLHUP) != 0
}
