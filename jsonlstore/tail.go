package jsonlstore

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/survey"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/tail"
	"github.com/aiondb/aiondb-ha/logstore"
)

// TailPollInterval is how often a following Tail checks the log, unless
// TailOptions.Ticks is set. If the log is unchanged, a check reads its last line
// and one sector.
const TailPollInterval = 250 * time.Millisecond

// TailOptions configure Tail. With the zero value it yields only damage.
type TailOptions struct {
	Last   int  // number of last entries to start with
	Follow bool // then yield new events until the context ends
	// Ticks triggers the checks of a following Tail; nil: every TailPollInterval.
	Ticks <-chan time.Time
}

// TailKind is the kind of a TailEvent.
type TailKind uint8

// The kinds of TailEvent.
const (
	TailEntry    TailKind = tail.EntryEvent    // Entry is the next entry
	TailDamage   TailKind = tail.DamageEvent   // Damage is in place of the next entry
	TailCut      TailKind = tail.CutEvent      // the entries First to Last, at the end, were deleted
	TailFrontCut TailKind = tail.FrontCutEvent // the entries before First were deleted
)

// TailEvent is an event yielded by Tail.
type TailEvent struct {
	Kind        TailKind
	Entry       *raft.Log // owned by the caller
	Damage      *logstore.CorruptionError
	First, Last uint64
}

// ErrTailGone is wrapped by the last error of a Tail whose directory was removed.
var ErrTailGone = tail.ErrGone

// Tail yields the last entries of the log in a state directory and, with Follow,
// the changes that a running node makes. It takes no lock and changes nothing. It
// may yield entries that are not acknowledged yet; if they disappear, it yields a
// TailCut.
//
// It ends without an error when the context ends. After an error it yields that as
// the last value; the error wraps ErrTailGone if the directory was removed. With
// Follow, it waits for a log that does not exist yet.
func Tail(ctx context.Context, dir string, t TailOptions, opts ...Option) iter.Seq2[TailEvent, error] {
	return func(yield func(TailEvent, error) bool) {
		o, err := collectFor(dir, opts)
		if err == nil {
			err = poll(ctx, tail.New(o, dir, t.Last, t.Follow, func(e tail.Event) error {
				if ctx.Err() != nil || !yield(TailEvent{TailKind(e.Kind), e.Entry, e.Damage, e.First, e.Last}, nil) {
					return survey.ErrStopped
				}
				return nil
			}), t)
		}
		if err != nil && !errors.Is(err, survey.ErrStopped) {
			yield(TailEvent{}, err)
		}
	}
}

// poll checks the log once and, with t.Follow, at every tick.
func poll(ctx context.Context, f *tail.Follower, t TailOptions) error {
	if err := f.Look(); err != nil || !t.Follow {
		return err
	}
	ticks := t.Ticks
	if ticks == nil {
		ticker := time.NewTicker(TailPollInterval)
		defer ticker.Stop()
		ticks = ticker.C
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case _, open := <-ticks:
			if !open {
				return nil
			}
		}
		if err := f.Look(); err != nil {
			return err
		}
	}
}
