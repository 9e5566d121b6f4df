package consensus

import (
	"context"
	"fmt"
	"sync"

	"github.com/aiondb/aiondb-ha/failover"
)

// maxUnderWay bounds the data of the entries whose outcome Raft does not know yet. Raft
// stores what has arrived as one batch, in the loop that votes and steps down. It must do
// that in a fraction of the heartbeat timeout.
const maxUnderWay = 256 << 10

// proposals is the gate for entries on their way to Raft. It can be closed, so that the log
// does not grow while another node catches up. It is safe for concurrent use.
type proposals struct {
	turn chan struct{} // held by the one entry that may wait for room; the others queue for it

	mu      sync.Mutex
	held    int           // number of callers that keep it closed
	pending int           // entries whose outcome Raft does not know yet
	size    int           // of their data, in bytes
	changed chan struct{} // closed at the next change; nil: nobody waits
}

func newProposals() *proposals { return &proposals{turn: make(chan struct{}, 1)} }

// enter waits until the gate is open and there is room for size bytes, first come, first
// served. An entry of size 0 needs no room and does not queue. The caller must call leave
// when Raft knows the outcome of the entry. The error wraps failover.ErrNoQuorum or
// failover.ErrClosed: nothing was done.
func (p *proposals) enter(ctx context.Context, done <-chan struct{}, size int) error {
	if size > 0 {
		select {
		case p.turn <- struct{}{}:
			defer func() { <-p.turn }()
		case <-done:
			return failover.ErrClosed
		case <-ctx.Done():
			return p.tooLate(ctx)
		}
	}
	for {
		p.mu.Lock()
		if p.held == 0 && (size == 0 || p.size == 0 || p.size+size <= maxUnderWay) {
			p.pending++
			p.size += size
			p.mu.Unlock()
			return nil
		}
		changed := p.waitLocked()
		p.mu.Unlock()
		select {
		case <-changed:
		case <-done:
			return failover.ErrClosed
		case <-ctx.Done():
			return p.tooLate(ctx)
		}
	}
}

// tooLate returns the error for an entry that was not let in before ctx ended.
func (p *proposals) tooLate(ctx context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	why := "earlier proposals are not committed yet"
	if p.held > 0 {
		why = "leadership is being transferred"
	}
	return fmt.Errorf("%w: %s, nothing was done: %w", unanswered(ctx), why, context.Cause(ctx))
}

// leave ends what enter began, with the same size.
func (p *proposals) leave(size int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pending--
	p.size -= size
	p.tellLocked()
}

// hold closes the gate and waits until Raft knows the outcome of all entries that have
// passed it. The caller must call release, even after an error, to open the gate again.
func (p *proposals) hold(ctx context.Context, done <-chan struct{}) (release func(), err error) {
	p.mu.Lock()
	p.held++
	p.mu.Unlock()
	release = sync.OnceFunc(func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.held--
		p.tellLocked()
	})
	for {
		p.mu.Lock()
		pending, changed := p.pending, p.waitLocked()
		p.mu.Unlock()
		if pending == 0 {
			return release, nil
		}
		select {
		case <-changed:
		case <-done:
			return release, failover.ErrClosed
		case <-ctx.Done():
			return release, fmt.Errorf("%d entries are not committed in time: %w", pending, context.Cause(ctx))
		}
	}
}

func (p *proposals) waitLocked() <-chan struct{} {
	if p.changed == nil {
		p.changed = make(chan struct{})
	}
	return p.changed
}

func (p *proposals) tellLocked() {
	if p.changed != nil {
		close(p.changed)
		p.changed = nil
	}
}
