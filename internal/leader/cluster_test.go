package leader_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/lab/embedded"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/protocol"
)

// jobCluster is a cluster whose nodes run a job. It fails the test if a call begins with a token that is not the
// highest, or before the context of the previous call has ended.
type jobCluster struct {
	*embedded.Cluster
	t   *testing.T
	job func(context.Context) error

	mu    sync.Mutex
	calls []jobCall
}

type jobCall struct {
	node     protocol.NodeID
	token    uint64
	ctx      context.Context
	began    time.Time
	returned bool
	overlaps bool // the previous call had not returned at its start
}

func newJobCluster(t *testing.T, nodes int, change func(*ha.Config), job func(context.Context) error) *jobCluster {
	c := &jobCluster{job: job, t: t, Cluster: embedded.Plan(t, nodes)}
	for id := range protocol.NodeID(nodes) {
		cfg := c.Config(id + 1)
		if change != nil {
			change(&cfg)
		}
		c.open(cfg)
	}
	return c
}

// newSteadyCluster returns three nodes whose job moves only when the test says so.
func newSteadyCluster(t *testing.T, job func(context.Context) error) *jobCluster {
	c := newJobCluster(t, 3, func(cfg *ha.Config) {
		cfg.DrainTimeout = ha.MaxDrainTimeout
		cfg.HealthCheckTimeout, cfg.ElectionTimeout = embedded.SteadyTimeout, 2*embedded.SteadyTimeout
	}, job)
	c.Elect()
	return c
}

func (c *jobCluster) open(cfg ha.Config) {
	node, err := ha.Open(c.t.Context(), cfg, ha.WhileLeading(func(ctx context.Context, token uint64) error {
		c.mu.Lock()
		i, call := len(c.calls), jobCall{node: cfg.NodeID, token: token, ctx: ctx, began: time.Now()}
		if i > 0 {
			last := c.calls[i-1]
			if call.overlaps = !last.returned; last.token >= token || last.ctx.Err() == nil {
				c.t.Errorf("token %d follows %d, whose context has the error %v", token, last.token, last.ctx.Err())
			}
		}
		c.calls = append(c.calls, call)
		c.mu.Unlock()
		err := c.job(ctx)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.calls[i].returned = true
		return err
	}))
	if err != nil {
		c.t.Fatal(err)
	}
	c.Nodes[cfg.NodeID] = node
}

func (c *jobCluster) history() []jobCall {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.calls)
}

// running waits until the job runs with a token above after, on a node that has completed its promotion.
func (c *jobCluster) running(after uint64) (last jobCall) {
	c.t.Helper()
	embedded.Await(c.t, "the next call of the job", func() bool {
		if calls := c.history(); len(calls) > 0 {
			last = calls[len(calls)-1]
		}
		return last.token > after && last.ctx.Err() == nil && c.Nodes[last.node].Status().Role == protocol.RolePrimary
	})
	return last
}

//test:long
func TestJobReturnsBeforeAPlannedSuccessorBegins(t *testing.T) {
	finish := make(chan struct{})
	defer close(finish)
	c := newSteadyCluster(t,
		func(ctx context.Context) error { <-ctx.Done(); <-finish; return ctx.Err() })
	// end lets a job work on after its context has ended, for more commits than a handover takes.
	end := func(call jobCall, how func(*ha.Node) error) jobCall {
		t.Helper()
		node, ended := c.Nodes[call.node], make(chan error, 1)
		go func() { ended <- how(node) }()
		embedded.Await(t, "the end of the job's context", func() bool { return call.ctx.Err() != nil })
		for range 10 {
			if _, err := c.Nodes[call.node%3+1].Propose(c.Context(), command.Noop{}); err != nil {
				t.Fatal(err)
			}
			if step := embedded.Core(node).Driver.Status().Handover; !strings.Contains(step, "draining") {
				t.Fatalf("the handover does not wait for the job: %q", step)
			}
		}
		finish <- struct{}{}
		if err := <-ended; err != nil {
			t.Fatal(err)
		}
		return c.running(call.token)
	}
	first := c.running(0)
	to, ctx := first.node%3+1, c.Context()
	second := end(first, func(n *ha.Node) error { return n.Switchover(ctx, to) })
	if second.node != to || second.overlaps {
		t.Errorf("after the switchover to node %d: %+v", to, second)
	}
	if third := end(second, (*ha.Node).Close); third.overlaps {
		t.Errorf("after Close: %+v", third)
	}
}

//test:long
func TestJobHandsOverAndClosesItsOwnNode(t *testing.T) {
	orders, results := make(chan func(context.Context) error), make(chan error, 1)
	c := newSteadyCluster(t,
		func(ctx context.Context) error {
			select {
			case order := <-orders:
				results <- order(ctx)
			case <-ctx.Done():
			}
			return nil
		})
	last := c.running(0)
	for i, order := range []func(context.Context, *ha.Node) error{
		func(ctx context.Context, n *ha.Node) error { return n.Switchover(ctx, protocol.NoNode) },
		func(_ context.Context, n *ha.Node) error { return n.Close() },
	} {
		node := c.Nodes[last.node]
		orders <- func(ctx context.Context) error { return order(ctx, node) }
		if err := <-results; err != nil {
			t.Fatal(i, err)
		}
		if last = c.running(last.token); last.node == node.ID() || last.overlaps {
			t.Errorf("after order %d of node %d: %+v", i, node.ID(), last)
		}
	}
}

//test:long
func TestStuckJobMakesWay(t *testing.T) {
	release := make(chan struct{})
	defer close(release)
	c := newJobCluster(t, 3, func(cfg *ha.Config) { cfg.DrainTimeout = 100 * time.Millisecond },
		func(context.Context) error { <-release; return nil })
	first := c.running(0)
	if err := c.Nodes[first.node].Switchover(c.Context(), protocol.NoNode); err != nil {
		t.Fatal(err)
	}
	second := c.running(first.token)
	embedded.Await(t, "a warning of the stuck job", func() bool {
		return strings.Contains(strings.Join(c.Nodes[second.node].Status().Warnings, "\n"), "the job has not returned")
	})

	// A handover that fails after its drain leaves the primary with a job that cannot be called again.
	failed := errors.New("failed")
	if err := embedded.Core(c.Nodes[second.node]).Driver.Interrupt(c.Context(), "a test",
		func(context.Context) error { return failed }); !errors.Is(err, failed) {
		t.Fatal(err)
	}
	if third := c.running(second.token); third.node == first.node || third.node == second.node {
		t.Errorf("node %d runs the job twice", third.node)
	}
}

//test:long
func TestFailingJobMovesOnAndBacksOff(t *testing.T) {
	c := newJobCluster(t, 3, nil, func(context.Context) error { return errors.New("no luck") })
	embedded.Await(t, "a third call on some node", func() bool { return len(c.history()) > 2*len(c.Nodes) })
	calls, began := c.history(), map[protocol.NodeID][]time.Time{}
	for _, call := range calls {
		if before := began[call.node]; len(before) >= 2 && call.began.Sub(before[len(before)-1]) < 2*time.Second {
			t.Errorf("node %d has not waited after its second failure: %v, then %v", call.node, before, call.began)
		}
		began[call.node] = append(began[call.node], call.began)
	}
	if len(began) == 1 {
		t.Errorf("only node %d has called the job", calls[0].node)
	}
	var journal string
	for _, r := range c.Nodes[calls[0].node].Journal(0) {
		journal += r.Detail + "\n"
	}
	if !strings.Contains(journal, "the job has failed: no luck") {
		t.Errorf("the events lack the error:\n%s", journal)
	}
}

//test:long
func TestJobMovesToANewMember(t *testing.T) {
	c := newJobCluster(t, 1, nil, func(ctx context.Context) error { <-ctx.Done(); return nil })
	c.running(0)
	cfg := c.Config(2)
	cfg.Nodes, cfg.Join, cfg.AdvertiseAddr = nil, c.Addrs, freeport.Addr(t)
	c.open(cfg)
	if _, err := c.Nodes[1].AddMember(c.Context(), cfg.AdvertiseAddr, ha.MemberOptions{AcceptRisk: true}); err != nil {
		t.Fatal(err)
	}
	embedded.Await(t, "a call on node 2", func() bool {
		_ = c.Nodes[1].Switchover(c.Context(), 2) // it fails until node 2 has its vote and the next epoch has begun
		return slices.ContainsFunc(c.history(), func(call jobCall) bool { return call.node == 2 })
	})
}

func TestNilJobIsRefused(t *testing.T) {
	c := embedded.Plan(t, 1)
	if node, err := ha.Open(t.Context(), c.Config(1), ha.WhileLeading(nil)); err == nil {
		t.Error("the node runs", node.Close())
	}
}
