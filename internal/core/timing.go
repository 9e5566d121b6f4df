package core

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/timeouts"
	"github.com/aiondb/aiondb-ha/protocol"
)

// All nodes of a cluster use the same timing. The first primary commits its own settings, and
// operators commit changes. The primary then tells one node after the other to adopt them.
//
// No safety rule depends on that: each primary commits the length of its lease with its fork,
// and the next one waits for that length. The order only avoids elections without a fault. A
// leader with long timeouts sends a message every 25 to 50 ms, which is too seldom for followers
// with the shortest timeouts:
//
//	longer timeouts:  all others adopt them, then the primary hands over
//	shorter timeouts: one node adopts them, the primary hands over to it, then the others do

const (
	// timingInterval is how often a primary compares the timing of the nodes with the
	// committed one.
	timingInterval = 200 * time.Millisecond
	// timingRetry is how long it waits after a failure. Most nodes that do not adopt a timing
	// are down.
	timingRetry = time.Second
	// handOverTries is how often a primary tries to hand over before it adopts a timing
	// itself. Then the cluster has no primary until the next election.
	handOverTries = 3
	// adoptTimeout bounds how long a node may take to adopt a timing, and a switchover for it.
	adoptTimeout = 5 * time.Second
	// orderTimeout bounds how long a primary waits for that. It asks again later.
	orderTimeout = 2 * time.Second
)

// AdoptedTiming is the timing of the cluster that a node has adopted.
type AdoptedTiming struct {
	fsm.Timing
	Revision uint64 `json:"revision"`        // see fsm.State.Timing
	Reset    bool   `json:"reset,omitempty"` // it is not committed, and replaces that revision
}

// times is the timing that a node uses.
type times struct {
	Timing
	settings Settings
	revision uint64      // 0: it comes from the node's own settings
	reset    *fsm.Timing // nil: it does not come from a reset
}

func (t *times) basis() timeouts.Basis {
	return timeouts.Basis{Revision: t.revision, Reset: t.reset != nil}
}

// timesFor returns what follows from the adopted timing, or from the node's own settings if
// adopted is nil.
func (c Config) timesFor(adopted *AdoptedTiming) *times {
	t := &times{settings: c.Settings}
	if adopted != nil {
		t.revision = adopted.Revision
		if adopted.Reset {
			t.reset = &adopted.Timing
		}
		t.settings.CheckInterval, t.settings.CheckTimeout = adopted.CheckInterval, adopted.CheckTimeout
		t.settings.ElectionTimeout = adopted.ElectionTimeout
	}
	derive := c.Derive
	if derive == nil {
		derive = TimingFor
	}
	t.Timing = derive(t.settings)
	return t
}

// driver returns the part of t for the driver.
func (t *times) driver() machine.Timing {
	return machine.Timing{BallotTimeout: t.Ballot, StepDownTimeout: t.StepDown, Lease: t.Lease}
}

// Settings returns the durations that this node uses now.
func (n *Node) Settings() Settings { return n.times.Load().settings }

// ClusterTiming returns the timing that the cluster has committed, as far as this node knows.
// there is false before the first primary has committed one. adopted is true if this node uses
// it.
func (n *Node) ClusterTiming() (committed fsm.Timing, there, adopted bool) {
	committed, revision := n.committedTiming()
	return committed, revision != 0, n.times.Load().basis() == timeouts.Basis{Revision: revision}
}

// silencesPerTimeout is how many silences of a leader must fit into the health check timeout.
const silencesPerTimeout = 2

// SilenceWarning returns a warning if leaders are silent for so long that they are nearly
// replaced, with the remedy. It is "" if they are not.
func (n *Node) SilenceWarning() string {
	return tooSilent(n.Consensus.LongestSilence(), n.times.Load().Heartbeat)
}

func tooSilent(silence, timeout time.Duration) string {
	if silence*silencesPerTimeout <= timeout {
		return ""
	}
	// A silence beyond the timeout is an outage, and no measure of the load.
	return fmt.Sprintf("the leader was silent for %v recently, and is replaced after %v: the machines or the network are "+
		"overloaded, and the cluster may fail over for no other reason; run `aiondb-ha timing set %v`",
		silence.Round(time.Millisecond), timeout, recommended(2*silencesPerTimeout*min(silence, timeout)))
}

func (n *Node) committedTiming() (t fsm.Timing, revision uint64) {
	n.FSM.Read(func(s *fsm.State) { t, revision = s.Timing() })
	return t, revision
}

// adoption is an order to change the timing of this node.
type adoption struct {
	do   func(context.Context) error
	done chan error // buffered
}

// orderAdoption makes this node adopt the timing of a revision, and returns when it has.
func (n *Node) orderAdoption(ctx context.Context, revision uint64) error {
	return n.inTurn(ctx, func(ctx context.Context) error { return n.adopt(ctx, revision) })
}

// inTurn passes an order to adoptTimings, and returns its result.
func (n *Node) inTurn(ctx context.Context, do func(context.Context) error) error {
	order := adoption{do, make(chan error, 1)}
	select {
	case n.adoptions <- order:
	case <-ctx.Done():
		return fmt.Errorf("adopt the timing of the cluster: %w", context.Cause(ctx))
	case <-n.life.Done():
		return ErrNotJoined
	}
	select {
	case err := <-order.done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("adopt the timing of the cluster: %w", context.Cause(ctx))
	}
}

// adoptTimings carries out the orders to adopt a timing, one at a time.
func (n *Node) adoptTimings() {
	for {
		select {
		case order := <-n.adoptions:
			ctx, cancel := context.WithTimeout(n.life, adoptTimeout)
			order.done <- order.do(ctx)
			cancel()
		case <-n.life.Done():
			return
		}
	}
}

// adopt makes this node use the committed timing.
func (n *Node) adopt(ctx context.Context, revision uint64) error {
	if err := n.FSM.Wait(ctx, revision); err != nil {
		return err
	}
	committed, latest := n.committedTiming()
	if !n.times.Load().basis().Adopts(latest) {
		return nil
	}
	leader, _ := n.Consensus.Leader()
	if restarted, err := n.useTiming(&AdoptedTiming{Timing: committed, Revision: latest}); !restarted {
		return err
	}
	if leader == n.cfg.Local {
		_ = n.Consensus.Stand(ctx) // otherwise the election comes by itself
	}
	return n.awaitLeader(ctx)
}

// useTiming saves a timing, so that the next start begins with it. It restarts Raft, which cannot change its
// timeouts otherwise.
func (n *Node) useTiming(t *AdoptedTiming) (restarted bool, err error) {
	before := n.times.Load()
	identity := n.introduction().Identity
	if !identity.Joined {
		return false, ErrNotJoined
	}
	identity.Timing = t
	if err := n.save(identity); err != nil {
		return false, err
	}
	after := n.cfg.timesFor(identity.Timing)
	if after.settings == before.settings {
		n.times.Store(after)
		return false, nil
	}
	for {
		err := n.Consensus.Restart(raftConfig(n.cfg.Local, after.Timing, n.cfg.RaftLogger), after.Stall)
		if err == nil {
			break
		}
		n.cfg.Logger.Warn("cannot restart Raft with other timeouts yet", "error", err)
		select { // without Raft this node is useless, so only the end of the node ends this
		case <-time.After(timingInterval):
		case <-n.life.Done():
			return false, err
		}
	}
	n.times.Store(after)
	n.Health.setTimeout(after.Alive)
	n.Driver.SetTiming(after.driver(), after.Stall, after.Poll, fmt.Sprintf(
		"the health check timeout is %v now, and was %v%s", after.settings.CheckTimeout, before.settings.CheckTimeout,
		because(t.Reason)))
	return true, nil
}

func because(reason string) string {
	if reason == "" {
		return ""
	}
	return ": " + reason
}

// awaitLeader waits until Raft knows a leader. Until then this node does not count for a
// quorum, and no other one should restart.
func (n *Node) awaitLeader(ctx context.Context) error {
	for {
		if leader, _ := n.Consensus.Leader(); leader != protocol.NoNode {
			return nil
		}
		select {
		case <-time.After(leaderPollInterval):
		case <-ctx.Done():
			return fmt.Errorf("wait for a leader: %w", context.Cause(ctx))
		}
	}
}

// spreadTiming makes all nodes use the committed timing while this node is primary.
func (n *Node) spreadTiming() {
	s, wait := spread{node: n}, timingInterval
	for {
		select {
		case <-time.After(wait):
		case <-n.life.Done():
			return
		}
		wait = timingInterval
		if err := n.commitReset(); err != nil {
			n.cfg.Logger.Debug("the timing of the reset is not committed yet", "error", err)
		}
		status := n.Driver.Status()
		if status.Role != protocol.RolePrimary {
			continue
		}
		if status.Epoch != s.epoch {
			s = spread{node: n, epoch: status.Epoch, adopted: map[protocol.NodeID]uint64{}}
		}
		if err := s.step(); err != nil && n.life.Err() == nil {
			n.cfg.Logger.Debug("not all nodes use the timing of the cluster yet", "error", err)
			wait = timingRetry
		}
	}
}

// spread is what a primary knows about the timing of the other nodes in its epoch.
type spread struct {
	node    *Node
	epoch   protocol.Epoch
	adopted map[protocol.NodeID]uint64 // the revision that each of them has adopted
	tries   int                        // to hand over
}

// step does what is due. It returns why a node has not adopted the timing yet.
func (s *spread) step() error {
	n := s.node
	committed, revision := n.committedTiming()
	if revision == 0 {
		return n.proposeTiming()
	}
	own := n.times.Load()
	if own.basis().Commits(revision) {
		return nil // commitReset replaces it
	}
	same := n.cfg.timesFor(&AdoptedTiming{Timing: committed}).settings == own.settings
	if same && own.revision != revision {
		return n.orderAdoption(n.life, revision)
	}
	others := slices.DeleteFunc(n.Consensus.Voters(), func(id protocol.NodeID) bool { return id == n.cfg.Local })
	var failed []error
	for _, id := range others {
		if err := s.order(id, revision); err != nil {
			failed = append(failed, err)
		} else if committed.CheckTimeout < own.settings.CheckTimeout && s.handOver(id) {
			return nil // the new primary tells the others
		}
	}
	if same {
		for id := range n.Consensus.Addresses() { // nodes without a vote come last: they cause no election
			if id != n.cfg.Local && !slices.Contains(others, id) {
				failed = append(failed, s.order(id, revision))
			}
		}
		return errors.Join(failed...)
	}
	for _, id := range others {
		if s.adopted[id] == revision && s.handOver(id) {
			return nil
		}
	}
	if s.tries++; s.tries < handOverTries && len(others) > 0 {
		return errors.Join(append(failed, errors.New("no node has taken over from this one"))...)
	}
	return n.orderAdoption(n.life, revision)
}

// order makes another node adopt the timing of a revision, unless it has.
func (s *spread) order(id protocol.NodeID, revision uint64) error {
	if s.adopted[id] == revision {
		return nil
	}
	ctx, cancel := context.WithTimeout(s.node.life, orderTimeout)
	defer cancel()
	reply, err := s.node.cfg.Peers.Call(ctx, id, protocol.ForwardRequest{Kind: protocol.ForwardAdoptTiming,
		TimeoutUS: uint64(orderTimeout.Microseconds()), Payload: binary.LittleEndian.AppendUint64(nil, revision)})
	if err != nil {
		return fmt.Errorf("node %s: %w", id, err)
	}
	if answer, is := reply.(protocol.ForwardReply); !is || answer.Status != protocol.ForwardOK {
		return fmt.Errorf("node %s refuses, or runs another version: %s", id, answer.Payload)
	}
	s.adopted[id] = revision
	return nil
}

// handOver reports whether another node has taken over the primacy.
func (s *spread) handOver(id protocol.NodeID) bool {
	ctx, cancel := context.WithTimeout(s.node.life, adoptTimeout)
	defer cancel()
	return s.node.Driver.Switchover(ctx, id) == nil
}

// proposeTiming commits this node's own settings as the timing of the cluster, if it has none.
func (n *Node) proposeTiming() error {
	own := n.times.Load().settings
	write, err := fsm.TimingCommand(fsm.Timing{CheckInterval: own.CheckInterval, CheckTimeout: own.CheckTimeout,
		ElectionTimeout: own.ElectionTimeout, Mark: n.Mark("the settings of the first primary")})
	if err != nil {
		return err
	}
	err = n.commitHere(n.life, write, entry{holds: hasRevision(write.Key, 0)})
	if errors.As(err, new(*fsm.RevisionError)) {
		return nil // an operator was faster
	}
	return err
}
