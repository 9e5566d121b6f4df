package stream

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// stray starts a process that notes SIGTERM on its output, and exits when its input is closed.
type stray struct {
	cmd    *exec.Cmd
	input  io.Closer
	output io.Reader
	gone   atomic.Bool
}

func startStray(t *testing.T) *stray {
	s := &stray{cmd: exec.Command("sh", "-c", `trap "echo T; read line; exit" TERM; echo S; read line`)}
	s.input, _ = s.cmd.StdinPipe()
	s.output, _ = s.cmd.StdoutPipe()
	if err := s.cmd.Start(); err != nil {
		t.Skip(err)
	}
	t.Cleanup(s.exit)
	transfer(t, io.Discard, s.output, "S\n")
	return s
}

func (s *stray) exit() {
	if !s.gone.Swap(true) {
		s.input.Close()
		s.cmd.Wait()
	}
}

func (s *stray) list() ([]int, error) {
	if s.gone.Load() {
		return nil, nil
	}
	return []int{s.cmd.Process.Pid}, nil
}

func TestFenceWaitsForAStray(t *testing.T) {
	for name, fence := range map[string]func(*Relay, context.Context) error{
		"Raise": func(r *Relay, ctx context.Context) error { return r.Raise(ctx, 4) }, "Stop": (*Relay).Stop,
	} {
		s := startStray(t)
		r := newRelay(t, s.list)
		hurry, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancel()
		if fence(r, hurry) == nil {
			t.Fatalf("%s has returned while a stray runs", name)
		}
		transfer(t, io.Discard, s.output, "T\n")
		if s.exit(); fence(r, t.Context()) != nil {
			t.Errorf("%s fails without a stray", name)
		}
	}
}

func TestFenceFailsWithoutAListOfReceivers(t *testing.T) {
	if err := newRelay(t, func() ([]int, error) { return nil, io.EOF }).Raise(t.Context(), 4); !errors.Is(err, io.EOF) {
		t.Errorf("got %v", err)
	}
}

func TestNoMoveOfAReceiverThatTheSystemHides(t *testing.T) {
	r := newRelay(t, func() ([]int, error) { return nil, nil })
	if err := r.Move(t.Context(), 2, 3, nil); err == nil || !strings.Contains(err.Error(), "/proc") {
		t.Errorf("got %v", err)
	}
}

func TestFenceRepairsAnEditedServiceFile(t *testing.T) {
	r := newRelay(t, func() ([]int, error) { return nil, nil })
	for _, text := range [][]byte{section([]string{"to", "primary"}), append(section(r.service.Relay), "to=primary"...)} {
		if err := errors.Join(os.WriteFile(r.service.Path, text, 0o600), r.Raise(t.Context(), 4)); err != nil {
			t.Fatal(err)
		}
		if now, _ := os.ReadFile(r.service.Path); strings.Contains(string(now), "to=primary") {
			t.Errorf("after the fence, the file has %q", now)
		}
	}
}
