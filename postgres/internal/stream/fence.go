package stream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Receivers asks the operating system for the WAL receivers of a server. It fails if more can start that do not read
// the service file.
type Receivers func() (pids []int, err error)

// A stray is a receiver that the relay does not control. It has gone on to the primary because it could not connect to
// the relay, it has read a service file that somebody else wrote, or it has outlived its postmaster or its node.

// fenceStage is one part of a fence.
type fenceStage int

const (
	awaitMove     fenceStage = iota // so that nothing leads the service file to the primary again
	secureService                   // so that each later receiver comes to the relay, or gets nowhere
	endStrays                       // the earlier receivers that the relay does not know
	endStreams                      // those that it knows
)

// fenceStages has the stages in their order, in which each relies on those before it. The model runs the same list.
func fenceStages() []fenceStage { return []fenceStage{awaitMove, secureService, endStrays, endStreams} }

// Raise ends the streams of all epochs below epoch, and rejects new ones. When it returns nil, no receiver of the
// server can get or confirm WAL of those epochs, whoever has started it, and each has flushed what it got.
func (r *Relay) Raise(ctx context.Context, epoch protocol.Epoch) error {
	r.mu.Lock()
	r.fence = max(r.fence, epoch)
	if r.epoch < r.fence && r.primary != (Peer{}) {
		r.point(r.epoch, Peer{})
	}
	r.mu.Unlock()
	return r.cutOff(ctx, func(s *stream) bool { return s.epoch < r.fence })
}

// Stop ends all streams, and names no primary. It returns like Raise.
func (r *Relay) Stop(ctx context.Context) error {
	r.mu.Lock()
	if r.primary != (Peer{}) {
		r.point(r.epoch, Peer{})
	}
	r.mu.Unlock()
	return r.cutOff(ctx, everyStream)
}

// cutOff runs all stages for the streams that match. A stage that fails does not keep the later ones from ending what
// they can.
func (r *Relay) cutOff(ctx context.Context, match func(*stream) bool) (err error) {
	for _, stage := range fenceStages() {
		switch stage {
		case awaitMove:
			err = errors.Join(err, r.awaitMove(ctx))
		case secureService:
			err = errors.Join(err, r.service.secure())
		case endStrays:
			err = errors.Join(err, r.endStrays(ctx))
		case endStreams:
			err = errors.Join(err, r.endStreams(ctx, match))
		}
	}
	return err
}

// awaitMove waits for the end of a move to a primary that the relay no longer follows.
func (r *Relay) awaitMove(ctx context.Context) error {
	r.mu.Lock()
	m := r.moving
	r.mu.Unlock()
	if m == nil || m.change.Err() == nil {
		return nil
	}
	return await(ctx, m.over, "a move of the stream does not end")
}

// endStrays tells the present strays to exit, and waits for that.
func (r *Relay) endStrays(ctx context.Context) error {
	left, err := r.receivers()
	left = slices.DeleteFunc(left, r.controls) // a receiver that is about to connect to the relay looks like a stray
	for _, pid := range left {
		_ = syscall.Kill(pid, syscall.SIGTERM) // it may have exited
	}
	for err == nil && len(left) > 0 {
		if time.Sleep(pace.PollUrgent); ctx.Err() != nil {
			return fmt.Errorf("the WAL receiver with the pid %d does not exit: %w", left[0], context.Cause(ctx))
		}
		var all []int
		all, err = r.receivers()
		left = slices.DeleteFunc(left, func(pid int) bool { return !slices.Contains(all, pid) })
	}
	return err
}

// controls reports whether a receiver gets WAL only with the relay's consent.
func (r *Relay) controls(pid int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.conns {
		if c.receives && c.pid == pid {
			return true
		}
	}
	return false
}

func (r *Relay) endStreams(ctx context.Context, match func(*stream) bool) error {
	r.mu.Lock()
	ending := r.streams.end(match)
	r.mu.Unlock()
	for _, s := range ending {
		if err := await(ctx, s.done, "the WAL receiver does not close its connection"); err != nil {
			return err
		}
	}
	return nil
}

func await(ctx context.Context, done <-chan struct{}, otherwise string) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%s: %w", otherwise, context.Cause(ctx))
	}
}

// seesReceiver returns nil if the operating system shows the present receiver, and so would show a stray.
func (r *Relay) seesReceiver() error {
	all, err := r.receivers()
	if err == nil && !slices.ContainsFunc(all, r.controls) {
		err = errors.New("this node does not find its WAL receiver in /proc, and could not fence a direct stream")
	}
	return err
}

// Repair makes the socket and the service file again if somebody has removed or changed them.
func (r *Relay) Repair() error { return cmp.Or(r.socket.Repair(), r.service.Write()) }
