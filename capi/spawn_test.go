//go:build linux && cgo

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

func shell(script string) *exec.Cmd {
	cmd := exec.Command("/bin/sh", "-c", script)
	cmd.WaitDelay = time.Second
	return cmd
}

func TestRunUnblockedReturnsOutputAndStatus(t *testing.T) {
	t.Setenv("WORD", "out")
	out, err := runUnblocked(t.Context(), shell("cat; echo $WORD & wait; echo err >&2; exit 3"))
	if string(out) != "out\nerr\n" || fmt.Sprint(err) != "exit status 3" {
		t.Errorf("got %q, %v", out, err)
	}
	if _, err := runUnblocked(t.Context(), exec.Command("/nonexistent")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a missing program: %v", err)
	}
}

func TestRunUnblockedKillsAtTheEndOfTheContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := runUnblocked(ctx, shell("kill -STOP $$")); fmt.Sprint(err) != "signal: killed" {
		t.Errorf("got %v", err)
	}
}

func TestRunUnblockedDoesNotWaitForGrandchildren(t *testing.T) {
	out, err := runUnblocked(t.Context(), shell("sh -c 'kill -STOP $$' & echo $!"))
	var grandchild int
	if _, unreadable := fmt.Sscan(string(out), &grandchild); err != nil || unreadable != nil {
		t.Fatalf("got %q, %v", out, err)
	}
	if err := syscall.Kill(grandchild, syscall.SIGKILL); err != nil {
		t.Errorf("the grandchild has not outlived the command: %v", err)
	}
}
