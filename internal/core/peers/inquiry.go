package peers

import (
	"context"
	"iter"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Inquiry asks other nodes without waiting for them, so that none holds up the answers of another. One goroutine uses
// it, and calls Wait after the end of life. The zero value is ready.
type Inquiry[T any] struct {
	answers chan Answer[T]
	calls   sync.WaitGroup
}

// Answer is the end of a question.
type Answer[T any] struct {
	Node  protocol.NodeID
	Asked time.Time
	Value T
	Err   error
}

// Ask begins a question to a node that answers from memory.
func (q *Inquiry[T]) Ask(life context.Context, id protocol.NodeID, at pace.Distance,
	call func(context.Context, protocol.NodeID) (T, error)) {
	if q.answers == nil {
		q.answers = make(chan Answer[T])
	}
	o := Answer[T]{Node: id, Asked: time.Now()}
	q.calls.Go(func() {
		ctx, cancel := context.WithTimeout(life, at.Answer())
		defer cancel()
		o.Value, o.Err = call(ctx, id)
		select {
		case q.answers <- o:
		case <-life.Done():
		}
	})
}

// Within returns the answers that arrive within d, also those of earlier questions.
func (q *Inquiry[T]) Within(life context.Context, d time.Duration) iter.Seq[Answer[T]] {
	return func(yield func(Answer[T]) bool) {
		for end := time.After(d); ; {
			select {
			case o := <-q.answers:
				if !yield(o) {
					return
				}
			case <-end:
				return
			case <-life.Done():
				return
			}
		}
	}
}

// Wait returns when all questions have ended.
func (q *Inquiry[T]) Wait() { q.calls.Wait() }
