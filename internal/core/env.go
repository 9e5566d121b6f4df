package core

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

// env is the lower half of a node, on which all owners work. It takes no decisions, and knows no owner.
type env struct {
	cfg    Config
	life   context.Context // ends when Close begins or the node fails
	fsm    *fsm.FSM
	raft   *consensus.Consensus
	driver *failover.Driver
	guard  *fencing.Guard
	health *Health
	dir    *directory
	leader router
	times  atomic.Pointer[times] // only Timekeeper changes it

	strain  shared[plan.Strain] // of this node; only Timekeeper changes it
	ordered shared[order]       // see Readiness.Ordered

	moveStep shared[string] // see Readiness.MoveStep
}

// state returns the replicated state as far as this node has it. Later commands do not change the result.
func (e *env) state() (now *fsm.State) {
	e.fsm.Read(func(s *fsm.State) { now = s })
	return now
}

// closed returns the error for a request to a node that has ended: failover.ErrClosed, with its failure if any.
func (e *env) closed() error {
	if err := e.raft.Err(); err != nil {
		return fmt.Errorf("%w: %w", failover.ErrClosed, err)
	}
	return failover.ErrClosed
}

func (e *env) rules() machine.Rules {
	s := e.state()
	return e.retire(s, consensus.Rules(s))
}

// listed returns the nodes of Raft's configuration, with or without a vote, ascending.
func (e *env) listed() []protocol.NodeID { return slices.Sorted(maps.Keys(e.raft.Addresses())) }

// view observes the cluster for a planner.
func (e *env) view() plan.View {
	s := e.driver.Status()
	return plan.View{Now: time.Now(), Local: e.cfg.Local, Primary: s.Role == protocol.RolePrimary, Epoch: s.Epoch,
		Position: s.Position, Rules: e.rules(), Voters: e.raft.Voters(), Listed: e.listed(),
		Confirmed: e.driver.ConfirmedQuorum()}
}

// leased reports whether this node is the primary of epoch, with a lease that is valid now.
func (e *env) leased(epoch protocol.Epoch) bool { return e.guard.Check(epoch) == nil }

func (e *env) mark(reason string) fsm.Mark {
	return fsm.Mark{At: time.Now().UTC(), Node: e.cfg.Local, Reason: reason}
}

// every returns a task that calls round at an interval, until the node closes. A round that fails is only logged,
// because the next one tries again.
func (e *env) every(interval time.Duration, what string, round func() error) func() {
	return func() {
		for e.tick(interval) {
			e.delayed(what, round())
		}
	}
}

// delayed logs why upkeep has to wait, and reports whether it has to.
func (e *env) delayed(what string, err error) bool {
	if err != nil && e.life.Err() == nil {
		e.cfg.Logger.Debug(what+" has to wait", "error", err)
	}
	return err != nil
}

// tick waits until a periodic task is due, and returns false if the node ends.
func (e *env) tick(interval time.Duration) bool {
	return pause(e.life, pace.Next(e.cfg.Local, interval))
}

// pause waits for d, and returns false if ctx ends.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// shared is a value that is safe for concurrent use. It is zero at first.
type shared[T any] struct{ p atomic.Pointer[T] }

func (s *shared[T]) store(value T) { s.p.Store(&value) }

func (s *shared[T]) load() (value T) {
	if p := s.p.Load(); p != nil {
		value = *p
	}
	return value
}
