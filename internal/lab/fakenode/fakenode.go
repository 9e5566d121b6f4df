// Package fakenode is a node for tests of the HTTP API and its clients. It has a
// real replicated state, but no Raft and no other nodes. It fails on demand.
package fakenode

import (
	"context"
	"errors"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/httpapi/metrics"
	"github.com/aiondb/aiondb-ha/internal/overview"
	"github.com/aiondb/aiondb-ha/protocol"
)

// StaleAge is the age of the stale reads of a new Node, in milliseconds.
const StaleAge = 1500

// Node implements httpapi.Backend. Tests set the exported fields before requests
// arrive, or while they hold the lock.
type Node struct {
	sync.Mutex

	Current api.Status        // what Status returns; Switchover changes it
	Known   []api.NodeInfo    // what Nodes returns
	Records []failover.Record // what Journal returns

	Requests []string // of RecordRequest
	Live     chan failover.Record
	Probes   map[string]bool // the probes that succeed
	Samples  []metrics.Sample

	Err     error         // returned by writes, by linearizable reads and by Switchover
	Wait    bool          // the same calls block until their context ends
	Entered chan struct{} // each of these calls sends a value to it; may be nil
	Panic   bool          // Status panics
	Follows bool          // another node leads
	Updates *fsm.Feed     // what Watch reads; writes add to it
	Age     int64         // of stale reads, in milliseconds
	// Each call of Events sends a value to Subscribed, if it is not nil.
	Subscribed chan struct{}

	Primaries chan api.PrimaryState // see WatchPrimary
	Proxies   atomic.Int32          // the loops of WatchPrimary with parks

	Proposed   []command.Command
	SwitchedTo []protocol.NodeID

	state *fsm.State
	index uint64
}

// New returns node 1 of 3, which is primary in epoch 7. Node 3 is down.
func New() *Node {
	at := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	return &Node{
		Updates:   fsm.NewFeed(),
		Age:       StaleAge,
		state:     fsm.NewState(),
		Live:      make(chan failover.Record),
		Primaries: make(chan api.PrimaryState, 1),
		Probes:    map[string]bool{},
		Current: api.Status{
			NodeID: 1, Version: "v1.2.3", Versions: []string{"v1.2.3"}, RestartRisk: "node 3 does not answer",
			Role: protocol.RolePrimary, State: machine.Promoted.String(),
			Epoch: 7, Floor: 7, Term: 7, Leader: 1, Primary: 1, PrimaryAddress: "127.0.0.1:7800",
			Position: protocol.Position{Timeline: 7, LSN: 1200}, AppliedIndex: 42,
			Quorum: api.Quorum{Voters: 3, Needed: 2, Reachable: 2}, UptimeMS: 83_000,
			Disk: api.DiskUse{UsedBytes: 70 << 20, LimitBytes: 512 << 20},
			Timing: api.ClusterTiming{Timing: api.Timing{HealthCheckTimeoutMS: 250, HealthCheckIntervalMS: 50,
				ElectionTimeoutMS: 600}},
		},
		Known: []api.NodeInfo{
			{
				NodeID: 1, DatabaseAddress: "127.0.0.1:7800", APIAddress: "127.0.0.1:7700", Alive: true,
				Role: protocol.RolePrimary, Epoch: 7, LSN: 1200, Lag: new(uint64(0)), Leader: true, Primary: true, Voter: true,
				RoundTrips: &api.RoundTrips{2: 840},
			},
			{
				NodeID: 2, DatabaseAddress: "127.0.0.1:7801", APIAddress: "127.0.0.1:7701", Alive: true,
				Role: protocol.RoleReplica, Epoch: 7, LSN: 1190, Lag: new(uint64(10)), RTTUS: 840, LastSeenMS: 12, Voter: true,
				RoundTrips: &api.RoundTrips{1: 840},
			},
			{NodeID: 3, Role: protocol.RoleReplica, LastSeenMS: -1},
		},
		Records: []failover.Record{
			{Seq: 1, At: at, Event: "PrimaryLost", Epoch: 6, Node: 3},
			{
				Seq:     2,
				At:      at.Add(120 * time.Millisecond),
				Event:   "ElectionWon",
				Epoch:   7,
				Detail:  "2 of 3 granted\x1b[2J",
				SinceMS: 120,
				StepMS:  80,
			},
			{Seq: 3, At: at.Add(130 * time.Millisecond), Event: "PromotionComplete", Epoch: 7, SinceMS: 130, StepMS: 10},
		},
	}
}

// EndStreams ends the streams that are open now or later, as if the node was closing.
func (n *Node) EndStreams() {
	close(n.Primaries)
	close(n.Live)
	n.Updates.End(failover.ErrClosed)
}

// outcome waits or fails as the test has configured.
func (n *Node) outcome(ctx context.Context) error {
	if n.Entered != nil {
		n.Entered <- struct{}{}
	}
	if n.Wait {
		<-ctx.Done()
		return ctx.Err()
	}
	return n.Err
}

// Status implements httpapi.Backend.
func (n *Node) Status() api.Status {
	if n.Panic {
		panic("boom")
	}
	n.Lock()
	defer n.Unlock()
	return n.Current
}

// Nodes implements httpapi.Backend.
func (n *Node) Nodes() []api.NodeInfo { return n.Known }

// Leads implements httpapi.Backend.
func (n *Node) Leads() bool { return !n.Follows }

// Propose implements httpapi.Backend.
func (n *Node) Propose(ctx context.Context, c command.Command) (fsm.Result, error) {
	if err := n.outcome(ctx); err != nil {
		return fsm.Result{}, err
	}
	n.Lock()
	defer n.Unlock()
	n.Proposed = append(n.Proposed, c)
	n.index++
	result := n.state.Apply(n.index, 1, c)
	n.Updates.Apply(fsm.Change{Index: n.index, Term: 1, Command: c, Result: result})
	return result, nil
}

// Submit implements httpapi.Backend.
func (n *Node) Submit(ctx context.Context, write command.KvWrite,
	revision *uint64) (wait func() (fsm.Result, error)) {
	return func() (fsm.Result, error) {
		if revision != nil {
			return n.ProposeIf(ctx, write, *revision)
		}
		return n.Propose(ctx, write)
	}
}

// Watch implements httpapi.Backend.
func (n *Node) Watch(filter fsm.Filter, after fsm.Cursor) (*fsm.Watcher, error) {
	return n.Updates.Watch(filter, after)
}

// ProposeIf implements httpapi.Backend.
func (n *Node) ProposeIf(ctx context.Context, c command.KvWrite, revision uint64) (fsm.Result, error) {
	n.Lock()
	have := n.state.KVRevision(c.Key)
	n.Unlock()
	if n.Err == nil && have != revision {
		return fsm.Result{}, &fsm.RevisionError{Key: c.Key, Want: revision, Have: have}
	}
	return n.Propose(ctx, c)
}

// Read implements httpapi.Backend.
func (n *Node) Read(ctx context.Context, c fsm.Consistency, read func(*fsm.State)) (fsm.Freshness, error) {
	if c != fsm.Stale {
		if err := n.outcome(ctx); err != nil {
			return fsm.Freshness{}, err
		}
	}
	n.Lock()
	defer n.Unlock()
	read(n.state)
	freshness := fsm.Freshness{Index: n.index}
	if c == fsm.Stale {
		freshness.Stale, freshness.AgeMS = true, n.Age
	}
	return freshness, nil
}

// Switchover implements httpapi.Backend. Node 3 is the best replica.
func (n *Node) Switchover(ctx context.Context, to protocol.NodeID) error {
	n.Lock()
	n.SwitchedTo = append(n.SwitchedTo, to)
	n.Unlock()
	if err := n.outcome(ctx); err != nil {
		return err
	}
	if to == protocol.NoNode {
		to = 3
	}
	n.Lock()
	defer n.Unlock()
	n.Current.Primary, n.Current.PrimaryAddress, n.Current.Role = to, "127.0.0.1:7802", protocol.RoleReplica
	n.Current.Epoch++
	return nil
}

// RecordRequest implements httpapi.Backend.
func (n *Node) RecordRequest(by, what string) {
	n.Lock()
	defer n.Unlock()
	n.Requests = append(n.Requests, by+": "+what)
}

// Journal implements httpapi.Backend.
func (n *Node) Journal(after uint64) []failover.Record {
	n.Lock()
	defer n.Unlock()
	var kept []failover.Record
	for _, r := range n.Records {
		if r.Seq > after {
			kept = append(kept, r)
		}
	}
	return kept
}

// Failovers implements httpapi.Backend. Node 3, which was primary before, does not answer.
func (n *Node) Failovers(context.Context) ([]failover.Failover, map[protocol.NodeID]error) {
	before := failover.Failover{Epoch: 6, Node: 3, At: time.Date(2026, 2, 1, 12, 0, 0, 0, time.UTC)}
	return append([]failover.Failover{before}, failover.Failovers(1, n.Journal(0))...),
		map[protocol.NodeID]error{3: errors.New("connection refused")}
}

// Overview implements httpapi.Backend.
func (n *Node) Overview(ctx context.Context) overview.Overview {
	all, _ := n.Failovers(ctx)
	return overview.Overview{Verdict: findings.JudgeAlone(n.Status(), n.Nodes()), Status: n.Status(), Nodes: n.Nodes(),
		Lanes: overview.Lanes{}, Progress: overview.Progress{}, Failovers: overview.Describe(all, overview.Start{})}
}

// Events implements httpapi.Backend.
func (n *Node) Events(context.Context) <-chan failover.Record {
	if n.Subscribed != nil {
		n.Subscribed <- struct{}{}
	}
	return n.Live
}

// WatchPrimary implements httpapi.Backend. It returns the present primary, and then what Primaries receives.
func (n *Node) WatchPrimary(ctx context.Context, parks bool) iter.Seq[api.PrimaryState] {
	return func(yield func(api.PrimaryState) bool) {
		if parks {
			n.Proxies.Add(1)
			defer n.Proxies.Add(-1)
		}
		s := n.Status()
		state := api.PrimaryState{Node: s.NodeID, Epoch: s.Epoch, Primary: s.Primary, Address: s.PrimaryAddress,
			Phase: api.PhaseServing}
		for open := true; open && yield(state); {
			select {
			case state, open = <-n.Primaries:
			case <-ctx.Done():
				return
			}
		}
	}
}

// Reads implements httpapi.Backend. The database has just reached the position.
func (n *Node) Reads(_ context.Context, until protocol.Position) api.ReadState {
	return api.ReadState{Node: 1, Visible: until}
}

// WatchReads implements httpapi.Backend. It returns one state, in which the node is leaving.
func (n *Node) WatchReads(_ context.Context, parks bool) iter.Seq[api.ReadState] {
	return func(yield func(api.ReadState) bool) { yield(api.ReadState{Node: 1, Leaving: true, Awaited: parks}) }
}

// Probe implements httpapi.Backend.
func (n *Node) Probe(name string) api.Probe {
	return api.Probe{OK: n.Probes[name], Reason: "asked for " + name}
}

// Metrics implements httpapi.Backend.
func (n *Node) Metrics() []metrics.Sample { return n.Samples }

// Rules implements httpapi.Backend.
func (n *Node) Rules() api.Rules {
	n.Lock()
	defer n.Unlock()
	stored := n.state.Rules()
	rules := api.Rules{Pause: (*api.Mark)(stored.Pause), Maintenance: []api.NodeMark{}, Witnesses: []api.NodeMark{}}
	for _, m := range stored.Maintenance {
		rules.Maintenance = append(rules.Maintenance, api.NodeMark{NodeID: m.NodeID, Mark: api.Mark(m.Mark)})
	}
	if p := stored.Permit; p != nil {
		rules.Permit = &api.Permit{NodeID: p.NodeID, After: p.After, Mark: api.Mark(p.Mark)}
	}
	return rules
}

// set commits a rule.
func (n *Node) set(ctx context.Context, c command.KvWrite, err error) error {
	if err == nil {
		_, err = n.Propose(ctx, c)
	}
	return err
}

// Pause implements httpapi.Backend.
func (n *Node) Pause(ctx context.Context, reason string) error {
	c, err := fsm.PauseCommand(fsm.Mark{Node: 1, By: failover.Operator(ctx), Reason: reason})
	return n.set(ctx, c, err)
}

// Resume implements httpapi.Backend.
func (n *Node) Resume(ctx context.Context) error { return n.set(ctx, fsm.ResumeCommand(), nil) }

// BeginMaintenance implements httpapi.Backend.
func (n *Node) BeginMaintenance(ctx context.Context, id protocol.NodeID, reason string) error {
	c, err := fsm.MaintenanceCommand(fsm.NodeMark{NodeID: id, Mark: fsm.Mark{Node: 1, Reason: reason}})
	return n.set(ctx, c, err)
}

// EndMaintenance implements httpapi.Backend.
func (n *Node) EndMaintenance(ctx context.Context, id protocol.NodeID) error {
	return n.set(ctx, fsm.EndMaintenanceCommand(id), nil)
}

// RestoreWith implements httpapi.Backend.
func (n *Node) RestoreWith(ctx context.Context, from *fsm.State, o fsm.RestoreOptions) (changed int, err error) {
	n.Lock()
	now := n.state.Clone()
	n.Unlock()
	plan, err := now.PlanRestore(from, o, protocol.NoNode, time.Now())
	if err != nil {
		return 0, err
	}
	o.Progress(0, plan.Notes)
	for _, phase := range plan.Phases {
		for c := range phase {
			if _, err := n.Propose(ctx, c); err != nil {
				return changed, err
			}
			changed++
		}
	}
	return changed, nil
}

// AddMember implements httpapi.Backend. It registers the address as that of the node's database.
func (n *Node) AddMember(ctx context.Context, m api.AddMember) (protocol.NodeID, error) {
	n.Lock()
	id := protocol.NodeID(len(n.state.Members()) + 1)
	n.Unlock()
	_, err := n.Propose(ctx, command.AddNode{NodeID: id, Address: m.Address})
	return id, err
}

// RemoveMember implements httpapi.Backend. Like a real node it asks for a confirmation.
func (n *Node) RemoveMember(ctx context.Context, m api.RemoveMember) error {
	if !m.AcceptRisk {
		return &fsm.RefusedError{Reason: "the loss of one more node would stop all writes: repeat the command with --yes"}
	}
	_, err := n.Propose(ctx, command.RemoveNode{NodeID: m.Node})
	return err
}

// ReplaceMember implements httpapi.Backend.
func (n *Node) ReplaceMember(ctx context.Context, m api.Replace) error {
	c, err := fsm.MemberChangeCommand(fsm.MemberChange{NodeID: m.Node, Identity: "new",
		Mark: fsm.Mark{Node: 1, Reason: m.Reason}})
	return n.set(ctx, c, err)
}

// ResetTiming implements httpapi.Backend. Node 3 misses it.
func (n *Node) ResetTiming(_ context.Context, t api.Timing, _ string) (api.TimingReset, error) {
	return api.TimingReset{Timing: t, Missed: []protocol.NodeID{3}}, nil
}

// AutoTiming implements httpapi.Backend. It chooses two seconds.
func (n *Node) AutoTiming(ctx context.Context, _ string) (api.TimingReset, error) {
	c, err := fsm.TimingCommand(fsm.Timing{CheckTimeout: 2 * time.Second, CheckInterval: 50 * time.Millisecond,
		ElectionTimeout: 4800 * time.Millisecond, Automatic: true, Mark: fsm.Mark{Node: 1, Reason: "a node is far"}})
	err = n.set(ctx, c, err)
	return api.TimingReset{Timing: n.Timing().Timing, Missed: []protocol.NodeID{}, Gradual: true}, err
}

// Timing implements httpapi.Backend.
func (n *Node) Timing() api.ClusterTiming {
	n.Lock()
	defer n.Unlock()
	t, revision := n.state.Timing()
	if revision == 0 {
		return n.Current.Timing
	}
	return api.ClusterTiming{Timing: api.Timing{HealthCheckTimeoutMS: t.CheckTimeout.Milliseconds(),
		HealthCheckIntervalMS: t.CheckInterval.Milliseconds(), ElectionTimeoutMS: t.ElectionTimeout.Milliseconds()},
		Set: (*api.Mark)(&t.Mark), Adopted: true, Automatic: t.Automatic}
}

// SetTiming implements httpapi.Backend.
func (n *Node) SetTiming(ctx context.Context, t api.Timing, reason string) error {
	timeout := time.Duration(t.HealthCheckTimeoutMS) * time.Millisecond
	c, err := fsm.TimingCommand(fsm.Timing{CheckTimeout: timeout, CheckInterval: timeout / 5, ElectionTimeout: 2 * timeout,
		Mark: fsm.Mark{Node: 1, Reason: reason}})
	return n.set(ctx, c, err)
}

// PermitFailover implements httpapi.Backend.
func (n *Node) PermitFailover(ctx context.Context, id protocol.NodeID, reason string) error {
	c, err := fsm.PermitCommand(fsm.Permit{NodeID: id, After: 7, Mark: fsm.Mark{Node: 1, Reason: reason}})
	return n.set(ctx, c, err)
}
