package sim

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/lab/replay"
	"github.com/aiondb/aiondb-ha/protocol"
)

// testCluster is a simulated cluster whose faults and writes come from the test itself.
// The ledger checks all invariants, except the time without an acknowledgement.
type testCluster struct {
	*cluster
	t       *testing.T
	written uint64
}

// withCluster runs f with a cluster of n nodes that has a primary and some data.
func withCluster(t *testing.T, n int, f func(t *testing.T, s *testCluster, first *process)) {
	t.Helper()
	withClusterOf(t, n, Options{}, func(t *testing.T, s *testCluster) {
		first := s.primaryAfter(0, 10*time.Second)
		s.settledOn(first)
		s.write(first, 5)
		f(t, s, first)
	})
}

// withClusterOf runs f with a cluster of n nodes that is starting.
func withClusterOf(t *testing.T, n int, o Options, f func(t *testing.T, s *testCluster)) {
	t.Helper()
	withClusterFor(t, Script{Nodes: n, Seed: 1}, o, f)
}

// withClusterFor is withClusterOf for the head of a script.
func withClusterFor(t *testing.T, head Script, o Options, f func(t *testing.T, s *testCluster)) {
	t.Helper()
	replay.Test(t, nextSeed(t), func(t *testing.T) {
		o.Bound = 24 * time.Hour
		s := &testCluster{cluster: newCluster(head, o), t: t}
		done := make(chan struct{})
		defer func() {
			close(done)
			s.end()
			for _, v := range s.ledger.found() {
				t.Error(v)
			}
			if t.Failed() {
				t.Log(repeatTest(t))
			}
		}()
		for _, m := range s.machines[:len(s.machines)-o.unstarted] {
			s.tasks.Go(func() { s.begin(m) })
		}
		s.tasks.Go(func() { s.look(done) })
		f(t, s)
	})
}

// clusterCounts has how many clusters each *testing.T has run.
var clusterCounts sync.Map

// nextSeed returns another seed for each cluster of a test, and none that a script has. Clusters with the same seed
// have the same identities and the same order of events.
func nextSeed(t *testing.T) uint64 {
	count, _ := clusterCounts.LoadOrStore(t, new(atomic.Uint64))
	return ^(*orderSeed<<32 + count.(*atomic.Uint64).Add(1))
}

// node returns the process that runs on a machine now.
func (s *testCluster) node(id protocol.NodeID) *process {
	s.t.Helper()
	p := s.running(id)
	if p == nil {
		s.t.Fatalf("node %d does not run", id)
	}
	return p
}

// others returns the IDs of all nodes but one, ascending.
func (s *testCluster) others(id protocol.NodeID) (ids []protocol.NodeID) {
	for _, m := range s.machines {
		if m.id != id {
			ids = append(ids, m.id)
		}
	}
	return ids
}

func (s *testCluster) crash(ids ...protocol.NodeID) {
	for _, id := range ids {
		s.node(id).kill()
	}
}

// restart starts nodes that have crashed, and returns when they run.
func (s *testCluster) restart(ids ...protocol.NodeID) {
	for _, id := range ids {
		s.begin(s.machine(id))
	}
}

// isolate cuts a node off from all others, or connects it again.
func (s *testCluster) isolate(id protocol.NodeID, cut bool) {
	by := 1
	if !cut {
		by = -1
	}
	for _, other := range s.others(id) {
		s.net.way(id, other, by)
		s.net.way(other, id, by)
	}
}

// await waits until condition holds.
func (s *testCluster) await(what string, condition func() bool) {
	s.t.Helper()
	for began := time.Now(); !condition(); time.Sleep(time.Millisecond) {
		if time.Since(began) > time.Minute {
			s.describe()
			s.t.Fatalf("timed out waiting for %s\n%v", what, &Result{History: s.ledger.soFar().History})
		}
	}
}

// primaryAfter waits until a node is primary of an epoch above epoch.
func (s *testCluster) primaryAfter(epoch protocol.Epoch, within time.Duration) (found *process) {
	s.t.Helper()
	began := time.Now()
	s.await("a primary", func() bool {
		for _, p := range s.all() {
			if status := p.Driver.Status(); status.Role == protocol.RolePrimary && status.Epoch > epoch {
				found = p
			}
		}
		return found != nil
	})
	if took := time.Since(began); took > within {
		s.t.Errorf("a primary after %v, want at most %v", took, within)
	}
	return found
}

func (p *process) epoch() protocol.Epoch { return p.Driver.Status().Epoch }

// write writes n records, one after the other, and returns how many were acknowledged.
func (s *testCluster) write(p *process, n int) (acknowledged int) {
	for range n {
		s.written++
		if p.db.write(s.written) == nil {
			acknowledged++
		}
	}
	return acknowledged
}

// settledOn waits until all nodes that run follow p and have flushed its whole log.
func (s *testCluster) settledOn(p *process) {
	s.t.Helper()
	s.await("a write", func() bool { return s.write(p, 1) == 1 })
	s.await("all nodes to follow the primary", func() bool { return s.primary() == p && s.caughtUp() })
	if s.write(p, 1) != 1 {
		s.t.Errorf("node %d does not acknowledge", p.id)
	}
	s.await("all nodes to have the whole log", func() bool {
		for _, q := range s.all() {
			q.db.mu.Lock()
			position := q.db.log.position(q.db.flushed)
			q.db.mu.Unlock()
			if own, err := p.db.Position(s.t.Context()); q.id != s.witness && (err != nil || position != own) {
				return false
			}
		}
		return true
	})
}

// rule commits a rule at any node, and waits until all that run have it.
func (s *testCluster) rule(write command.KvWrite, err error) {
	s.t.Helper()
	s.await("a leader that commits the rule", func() bool {
		at := slices.IndexFunc(s.all(), func(p *process) bool { return p.Driver.Status().Leading })
		return at >= 0 && s.all()[at].CommitRule(s.t.Context(), write, err) == nil
	})
	time.Sleep(100 * time.Millisecond)
}

// unfence makes a node's database accept the stream of epoch again.
func (p *process) unfence(epoch protocol.Epoch) {
	p.db.mu.Lock()
	defer p.db.mu.Unlock()
	p.db.fence = min(p.db.fence, epoch)
}

// jump advances the clock by d, as after a suspension of the machine.
func (c *bootClock) jump(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.base += d
}

// breakPromotion makes promotions of a node's database fail with err; nil ends that.
func (p *process) breakPromotion(err error) {
	p.db.mu.Lock()
	defer p.db.mu.Unlock()
	p.db.bad = err
}

// record returns the first record of an event in the journal.
func (p *process) record(event string) (failover.Record, bool) {
	all := p.Driver.Journal(0)
	at := slices.IndexFunc(all, func(r failover.Record) bool { return r.Event == event })
	if at < 0 {
		return failover.Record{}, false
	}
	return all[at], true
}

// expectEvents checks that the journal has the events in this order. There may be others
// between them.
func expectEvents(t *testing.T, p *process, want ...string) {
	t.Helper()
	var got []string
	for _, r := range p.Driver.Journal(0) {
		got = append(got, r.Event)
		if len(want) > 0 && r.Event == want[0] {
			want = want[1:]
		}
	}
	if len(want) > 0 {
		t.Errorf("node %d: no %q, in this order, in the journal %q", p.id, want, got)
	}
}

func lease() time.Duration { return fencing.LeaseFor(settings.CheckTimeout) }
