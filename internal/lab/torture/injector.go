package torture

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/lab/network"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// wholeTimeout limits how long a cluster may take to recover after a fault.
	wholeTimeout = 60 * time.Second
	// endGrace is how long a node may take to end after SIGTERM.
	endGrace = 12 * time.Second
)

// errNotWhole means that the cluster did not recover after all faults had ended.
var errNotWhole = errors.New("the cluster did not recover")

// injector injects faults into a cluster under load, and records when each disruption
// began and ended.
type injector struct {
	*term.Story
	cluster *localcluster.Cluster
	load    *localcluster.Load
	sandbox sandbox
	layout  layout.Layout
	step    Step                       // under way
	down    map[protocol.NodeID]func() // by stopped node: the function that ends its disruption
	leaving protocol.NodeID            // is being removed, and does not start again

	settings map[protocol.NodeID][]string // of nodes whose settings differ, for their next start
	binary   string                       // see Config
	engine   engines.Engine

	diskMachine int // whose disk can be filled

	probes, lateProbes int // see strangers
	logins             int // see loginStorm

	mu          sync.Mutex
	disruptions []Disruption
	voters      []electorate
	notes       []string
	violations  []string
}

func newInjector(story *term.Story, box sandbox) *injector {
	return &injector{Story: story, sandbox: box, down: map[protocol.NodeID]func(){},
		settings: map[protocol.NodeID][]string{}}
}

// note records a deviation from the plan that is not a violation.
func (j *injector) note(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	j.wrapped("  "+j.Yellow("note")+"  ", term.Safe(text))
	if j.step.N > 0 {
		text = fmt.Sprintf("step %d, %s: %s", j.step.N, j.step.Fault, text)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.notes = append(j.notes, text)
}

// violation records a violation of a promise.
func (j *injector) violation(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	j.Line("  %s  %s", j.Red("wrong"), term.Safe(text))
	j.mu.Lock()
	defer j.mu.Unlock()
	j.violations = append(j.violations, text)
}

// hold waits while a fault lasts. When ctx ends it returns early and without an error,
// because the fault must still be ended.
func hold(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

// disrupt records that a disruption begins, and returns a function that records its
// end.
func (j *injector) disrupt(kind Kind, node, peer protocol.NodeID) (end func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	i := len(j.disruptions)
	j.disruptions = append(j.disruptions, Disruption{
		Step: j.step.N, Kind: kind, Node: node, Peer: peer, From: j.load.Now(),
	})
	return func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		if j.disruptions[i].To == 0 {
			j.disruptions[i].To = j.load.Now()
		}
	}
}

// kill sends SIGKILL. The node is down until start.
func (j *injector) kill(id protocol.NodeID) error {
	if err := j.cluster.Kill(id); err != nil && j.cluster.Running(id) {
		return err
	}
	j.cluster.Excuse(id)
	j.down[id] = j.disrupt(Down, id, protocol.NoNode)
	return nil
}

// terminate sends SIGTERM. The node is down until start.
func (j *injector) terminate(id protocol.NodeID) error {
	clean, err := j.cluster.Terminate(id, j.scaled(endGrace))
	if err != nil {
		return err
	}
	j.down[id] = j.disrupt(Down, id, protocol.NoNode)
	if !clean {
		j.violation("node %d did not end with status 0 within %v of SIGTERM", id, j.scaled(endGrace))
	}
	return nil
}

// start starts a node that is down, unless it is being removed.
func (j *injector) start(id protocol.NodeID) error {
	if id == j.leaving {
		return nil
	}
	if end := j.down[id]; end != nil {
		end()
		delete(j.down, id)
	}
	return j.cluster.Start(id)
}

// pause stops a node, with its database, and returns a function that resumes it.
func (j *injector) pause(id protocol.NodeID) (resume func() error, err error) {
	if err := j.cluster.Pause(id); err != nil {
		return nil, err
	}
	end := j.disrupt(Paused, id, protocol.NoNode)
	if j.engine.Server == "" {
		return func() error { end(); return j.cluster.Resume(id) }, nil
	}
	resume = func() error {
		end()
		return errors.Join(j.cluster.SignalServer(id, syscall.SIGCONT), j.cluster.Resume(id))
	}
	if err := j.cluster.SignalServer(id, syscall.SIGSTOP); err != nil {
		return nil, errors.Join(err, resume())
	}
	return resume, nil
}

func (j *injector) pauseFor(ctx context.Context, id protocol.NodeID, d time.Duration) error {
	resume, err := j.pause(id)
	if err != nil {
		return err
	}
	hold(ctx, d)
	return resume()
}

// machine returns the machine of a node, or that of the clients for NoNode.
func (j *injector) machine(id protocol.NodeID) int {
	if id == protocol.NoNode {
		return network.Clients
	}
	return j.cluster.Node(id).Machine
}

// path is one direction of a link.
type path struct{ from, to protocol.NodeID }

// cut cuts paths, and returns a function that restores them.
func (j *injector) cut(paths ...path) (mend func() error, err error) {
	var ends []func()
	var cut []path
	mend = func() error {
		for _, end := range ends {
			end()
		}
		var errs []error
		for _, p := range cut {
			errs = append(errs, j.sandbox.Mend(j.machine(p.from), j.machine(p.to)))
		}
		return errors.Join(errs...)
	}
	for _, p := range paths {
		if err := j.sandbox.Cut(j.machine(p.from), j.machine(p.to)); err != nil {
			return nil, errors.Join(err, mend())
		}
		cut = append(cut, p)
	}
	for _, p := range cut {
		if !slices.Contains(cut, path{p.to, p.from}) {
			ends = append(ends, j.disrupt(OneWay, p.from, p.to))
		} else if p.from != protocol.NoNode && (p.to == protocol.NoNode || p.from < p.to) {
			ends = append(ends, j.disrupt(Cut, p.from, p.to)) // one disruption for both directions
		}
	}
	return mend, nil
}

func (j *injector) cutFor(ctx context.Context, d time.Duration, paths ...path) error {
	mend, err := j.cut(paths...)
	if err != nil {
		return err
	}
	hold(ctx, d)
	return mend()
}

// pathsOf returns the paths to a node, from it, or both, for all other nodes and, if
// asked, for the clients.
func (j *injector) pathsOf(id protocol.NodeID, in, out, clients bool) []path {
	var paths []path
	add := func(peer protocol.NodeID) {
		if out {
			paths = append(paths, path{id, peer})
		}
		if in {
			paths = append(paths, path{peer, id})
		}
	}
	for _, n := range j.cluster.Nodes() {
		if n.ID != id {
			add(n.ID)
		}
	}
	if clients {
		add(protocol.NoNode)
	}
	return paths
}

// primary returns the status of the primary in the epoch of the last acknowledgement,
// or in a later one.
func (j *injector) primary(ctx context.Context) (localcluster.Status, error) {
	return j.cluster.WaitPrimary(ctx, max(j.load.Epoch(), 1)-1)
}

// other returns a node that is not among the given ones; NoNode if there is none.
func (j *injector) other(not ...protocol.NodeID) protocol.NodeID {
	for _, n := range j.cluster.Nodes() {
		if !slices.Contains(not, n.ID) {
			return n.ID
		}
	}
	return protocol.NoNode
}

// choose returns the node that a step hits, and another one.
func (j *injector) choose(ctx context.Context, s Step) (node, other protocol.NodeID, err error) {
	ctx, cancel := context.WithTimeout(ctx, j.scaled(wholeTimeout))
	defer cancel()
	primary, err := j.primary(ctx)
	if err != nil {
		return 0, 0, err
	}
	var replicas []protocol.NodeID
	for _, n := range j.cluster.Nodes() {
		if n.ID != primary.NodeID {
			replicas = append(replicas, n.ID)
		}
	}
	i := s.Pick % len(replicas)
	if s.Target == OnReplica {
		return replicas[i], replicas[(i+1)%len(replicas)], nil
	}
	return primary.NodeID, replicas[i], nil
}

// waitWhole waits until every node runs and has recovered.
func (j *injector) waitWhole(ctx context.Context) (localcluster.Status, error) {
	for _, n := range j.cluster.Nodes() {
		if j.cluster.Running(n.ID) {
			continue
		}
		if exited := j.cluster.Exited(); exited != nil {
			return localcluster.Status{}, exited
		}
		return localcluster.Status{}, fmt.Errorf("node %d does not run", n.ID)
	}
	return j.waitRunning(ctx)
}

// waitRunning waits until the nodes that run follow one primary, which acknowledges
// writes.
func (j *injector) waitRunning(ctx context.Context) (localcluster.Status, error) {
	primary, err := j.cluster.WaitWhole(ctx)
	if err == nil {
		err = j.waitEligible(ctx)
	}
	if err == nil {
		err = j.load.WaitAcks(ctx, 2)
	}
	return primary, err
}
