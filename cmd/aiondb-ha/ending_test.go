package main

import (
	"os"
	"os/signal"
	"syscall"
	"testing"
)

func TestBrokenSocketEndsNoTorture(t *testing.T) {
	ctx, stop := untilEnded(t.Context())
	defer stop()
	seen := make(chan os.Signal, 1)
	signal.Notify(seen, syscall.SIGPIPE)
	defer signal.Stop(seen)
	for range 100 {
		syscall.Kill(os.Getpid(), syscall.SIGPIPE)
		<-seen
	}
	if ctx.Err() != nil {
		t.Fatal("ended although the output is open")
	}
}
