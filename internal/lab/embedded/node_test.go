package embedded

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestClusterElectsFollowsAndForwards(t *testing.T) {
	t.Parallel()
	c := startSteady(t)
	primary := c.Primary(protocol.NoNode)
	for id, db := range c.dbs {
		if id != primary {
			Await(t, "the replicas follow the primary", func() bool { return db.following() == primary })
		}
	}
	// Every node accepts proposals and reads the writes of the others.
	for id, n := range c.Nodes {
		key := []byte("written at " + id.String())
		result, err := n.Propose(c.Context(), command.KvWrite{Key: key, Value: []byte("v")})
		if err != nil || result.Index == 0 || !result.Changed {
			t.Fatalf("proposing at node %d: %+v, %v", id, result, err)
		}
		for other, n := range c.Nodes {
			var found bool
			freshness, err := n.Read(c.Context(), fsm.Linearizable, func(s *fsm.State) { _, found = s.KVGet(key) })
			if err != nil || !found || freshness.Stale || freshness.Index < result.Index {
				t.Fatalf("reading at node %d what node %d wrote: found %v, %+v, %v", other, id, found, freshness, err)
			}
		}
	}
	// Every node registers its database.
	Await(t, "all databases are registered", func() bool {
		registered := 0
		for _, info := range c.Nodes[primary].Nodes() {
			if info.DatabaseAddress == "db"+info.NodeID.String()+":5433" {
				registered++
			}
		}
		return registered == 3
	})
	// A refusal of the state machine reaches the caller at every node.
	for id, n := range c.Nodes {
		_, err := n.Propose(c.Context(), command.AssignShard{TableID: 1, NodeID: 99})
		if !errors.Is(err, fsm.ErrRefused) || !strings.Contains(err.Error(), "99") {
			t.Errorf("assigning a shard to an unknown node at node %d: %v", id, err)
		}
		if _, err := n.Propose(c.Context(), command.KvWrite{Key: []byte("ha/timeline/1")}); !errors.Is(err, fsm.ErrRefused) {
			t.Errorf("writing a reserved key at node %d: %v", id, err)
		}
	}
}

func TestSwitchoverFromAnyNodeAndRestart(t *testing.T) {
	t.Parallel()
	c := startSteady(t)
	first := c.Primary(protocol.NoNode)
	target := first%3 + 1
	asked := target%3 + 1 // neither the primary nor the target
	before := c.Nodes[first].Status().Epoch
	if err := c.Nodes[asked].Switchover(c.Context(), target); err != nil {
		t.Fatalf("switchover to node %d, requested at node %d: %v", target, asked, err)
	}
	if got := c.Primary(first); got != target {
		t.Fatalf("node %d is primary after a switchover to node %d", got, target)
	}
	if after := c.Nodes[target].Status().Epoch; after <= before {
		t.Fatalf("epoch %d after epoch %d", after, before)
	}
	if _, err := c.Nodes[first].Guard().Context(before); err == nil {
		t.Fatal("the guard of the old primary still has an open epoch")
	}
	// A primary that is closed hands over, and returns as a replica.
	c.Stop(target)
	second := c.Primary(target)
	c.start(target)
	Await(t, "the restarted node follows", func() bool { return c.dbs[target].following() == second })
	if floor := c.Nodes[target].Status().Floor; floor < before {
		t.Fatalf("floor %d after a restart, was at least %d", floor, before)
	}
}

// A change of the timing reaches all nodes while they run, and outlives a restart. The settings
// of a node do not.
//
//test:long
func TestTimingOfTheCluster(t *testing.T) {
	t.Parallel()
	c := Start(t)
	c.Primary(protocol.NoNode)
	uses := func(ms int64) {
		t.Helper()
		Await(t, fmt.Sprintf("all nodes use a timeout of %d ms", ms), func() bool {
			for _, n := range c.Nodes {
				if now := n.Timing(); !now.Adopted || now.HealthCheckTimeoutMS != ms {
					return false
				}
			}
			return true
		})
	}
	uses(c.timeout.Milliseconds())
	if err := c.Nodes[2].SetTiming(c.Context(), ha.Timing{HealthCheckTimeoutMS: 1500}, "a test"); err != nil {
		t.Fatal(err)
	}
	uses(1500)
	for _, bad := range []ha.Timing{{}, {HealthCheckTimeoutMS: 5}, {HealthCheckTimeoutMS: 1 << 60},
		{HealthCheckTimeoutMS: -1}, {HealthCheckTimeoutMS: 500, ElectionTimeoutMS: 400}} {
		if err := c.Nodes[2].SetTiming(c.Context(), bad, ""); !errors.Is(err, fsm.ErrRefused) {
			t.Errorf("%+v: %v", bad, err)
		} else if text := err.Error(); strings.Contains(text, "\n") || strings.Contains(text, "Timeout:") {
			t.Errorf("%+v: want one line in the operator's words: %q", bad, text)
		}
	}
	c.Stop(3)
	c.timeout = 3 * time.Second
	c.start(3)
	uses(1500)
	warnings := strings.Join(c.Nodes[3].Status().Warnings, " ")
	if !strings.Contains(warnings, "timeout of 3s and an election timeout of 6s, but the cluster uses 1.5s and 3.6s") {
		t.Errorf("warnings: %s", warnings)
	}
}

// A node that has lost its state directory runs, but neither votes nor stores anything. A restart of
// another node would stop all writes.
//
//test:long
func TestLostDirectoryIsNoVoter(t *testing.T) {
	t.Parallel()
	c := Start(t)
	c.Primary(protocol.NoNode)
	for id, n := range c.Nodes {
		Await(t, "it is safe to restart a node", func() bool { return n.Status().RestartRisk == "" })
		if s := n.Status(); s.Quorum.Reachable != 3 {
			t.Errorf("node %d: %+v", id, s.Quorum)
		}
	}
	const lost = 2
	c.Stop(lost)
	if err := os.RemoveAll(c.Config(lost).DataDir); err != nil {
		t.Fatal(err)
	}
	c.start(lost)
	for _, id := range []protocol.NodeID{1, 3} {
		const risk = "node 2 has lost its state directory"
		Await(t, "the loss is known", func() bool { return c.Nodes[id].Status().RestartRisk == risk })
		s := c.Nodes[id].Status()
		if !slices.Contains(s.Warnings, risk+": run `aiondb-ha node replace 2`") || s.Quorum.Reachable != 2 {
			t.Errorf("node %d: %+v, warnings %q", id, s.Quorum, s.Warnings)
		}
	}
}

//test:long
func TestNoQuorum(t *testing.T) {
	t.Parallel()
	c := Start(t)
	survivor := c.Primary(protocol.NoNode)
	if _, err := c.Nodes[survivor].Propose(c.Context(), command.UpdateConfig{Key: "k", Value: "v"}); err != nil {
		t.Fatal(err)
	}
	for _, id := range []protocol.NodeID{survivor%3 + 1, (survivor+1)%3 + 1} {
		c.Stop(id)
	}
	n := c.Nodes[survivor]
	const deadline = 5 * time.Second
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	_, err := n.Propose(ctx, command.UpdateConfig{Key: "k", Value: "w"})
	if !errors.Is(err, ha.ErrNoQuorum) || !strings.Contains(err.Error(), "1 of 3 voters answer") {
		t.Fatalf("proposing alone: %v", err)
	}
	if ctx.Err() != nil {
		t.Error("the answer came after the deadline")
	}
	ctx, cancel = context.WithTimeout(t.Context(), deadline)
	defer cancel()
	if _, err := n.Read(ctx, fsm.Linearizable, func(*fsm.State) {}); !errors.Is(err, ha.ErrNoQuorum) ||
		errors.Is(err, ha.ErrOutcomeUnknown) {
		t.Errorf("reading alone: %v", err)
	}
	var value string
	freshness, err := n.Read(ctx, fsm.Stale, func(s *fsm.State) { value, _ = s.Config("k") })
	if err != nil || value == "" || !freshness.Stale || freshness.AgeMS < 0 {
		t.Errorf("stale read alone: %q, %+v, %v", value, freshness, err)
	}
	// With one more node, the cluster works again.
	c.start(survivor%3 + 1)
	c.Primary(protocol.NoNode)
	if _, err := n.Propose(c.Context(), command.UpdateConfig{Key: "k", Value: "x"}); err != nil {
		t.Fatalf("proposing with a quorum again: %v", err)
	}
}

// A caller that gives up learns nothing about the other nodes, at whichever moment it does.
//
//test:long
func TestImpatientCallsDoNotBlameTheCluster(t *testing.T) {
	t.Parallel()
	c := startSteady(t)
	primary := c.Primary(protocol.NoNode)
	for _, n := range []*ha.Node{c.Nodes[primary], c.Nodes[primary%3+1]} {
		check := func(what string, err, want error) {
			if err != nil && (!errors.Is(err, want) || errors.Is(err, ha.ErrNoQuorum) || errors.Is(err, ha.ErrNotLeader)) {
				t.Errorf("%s on node %d: %v, want %v", what, n.ID(), err, want)
			}
		}
		expired, stop := context.WithTimeout(t.Context(), 0)
		defer stop()
		for what, call := range map[string]func(context.Context) error{
			"Propose": func(ctx context.Context) error { _, err := n.Propose(ctx, command.Noop{}); return err },
			"Read": func(ctx context.Context) error {
				_, err := n.Read(ctx, fsm.Linearizable, func(*fsm.State) {})
				return err
			},
			"Resume": n.Resume,
		} {
			check(what, call(expired), context.DeadlineExceeded)
			for after := range 10 {
				ctx, cancel := context.WithCancel(t.Context())
				time.AfterFunc(time.Duration(after)*50*time.Microsecond, cancel)
				check(what, call(ctx), context.Canceled)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_, adding := n.AddMember(ctx, freeport.Addr(t), ha.MemberOptions{})
		_, choosing := n.AutoTiming(ctx, "")
		for what, err := range map[string]error{"AddMember": adding, "AutoTiming": choosing,
			"RemoveMember":  n.RemoveMember(ctx, 3, ha.MemberOptions{}),
			"ReplaceMember": n.ReplaceMember(ctx, n.ID()%3+1, ha.MemberOptions{}),
			"Move":          n.Move(ctx, []protocol.NodeID{1}, ha.MemberOptions{}),
			"Switchover":    n.Switchover(ctx, protocol.NoNode),
			"SetTiming":     n.SetTiming(ctx, ha.Timing{HealthCheckTimeoutMS: 1500}, ""),
		} {
			check(what, err, context.Canceled)
		}
	}
}

//test:long
func TestCloseTwiceAndAfterwards(t *testing.T) {
	t.Parallel()
	c := Start(t)
	n := c.Nodes[c.Primary(protocol.NoNode)]
	first := n.Close()
	if second := n.Close(); first != nil || second != nil {
		t.Errorf("closing twice: %v, then %v", first, second)
	}
	if _, err := n.Propose(c.Context(), command.Noop{}); !errors.Is(err, ha.ErrClosed) {
		t.Errorf("proposing to a closed node: %v", err)
	}
	if _, open := n.Guard().Epoch(); open {
		t.Error("the guard of a closed node is open")
	}
	n.Status() // must not panic or hang
	n.Nodes()
}

// A node answers the others for as long as possible while it is being closed, because its
// successor needs its answer to the ballot.
//
//test:long
func TestClosingNodeAnswers(t *testing.T) {
	t.Parallel()
	c := Start(t)
	c.Primary(protocol.NoNode)
	node := c.Nodes[1]
	part[context.CancelFunc](node, "end")() // as Close does first
	for range 50 {
		if _, err := Core(node).HandleMessage(t.Context(), 2, Core(node).Driver.Heartbeat()); err != nil {
			t.Fatalf("a heartbeat: %v", err)
		}
	}
}

//test:long
func TestOpenRefuses(t *testing.T) {
	t.Parallel()
	c := Start(t)
	c.Primary(protocol.NoNode)
	stranger := c.Config(2)
	stranger.Credentials.Secret = ha.NewSecret(bytes.Repeat([]byte("x"), 32))
	stranger.BindAddr, stranger.DataDir = freeport.Addr(t), filepath.Join(t.TempDir(), "new")
	taken := c.Config(1)
	taken.DataDir = filepath.Join(t.TempDir(), "new")
	inUse := c.Config(1)
	inUse.BindAddr = freeport.Addr(t)
	for _, tc := range []struct {
		name string
		cfg  ha.Config
		want string
	}{
		{"another secret", stranger, "cluster secret"},
		{"a taken port", taken, c.Addrs[0]},
		{"a directory in use", inUse, inUse.StateDir()},
	} {
		_, err := ha.Open(c.Context(), tc.cfg, &Database{})
		if err == nil || !strings.Contains(err.Error(), tc.want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: %v, want one line with %q", tc.name, err, tc.want)
		}
		if tc.cfg.DataDir != inUse.DataDir {
			if _, err := os.Stat(tc.cfg.DataDir); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("%s: the data directory was made (%v)", tc.name, err)
			}
		}
	}
}

// A node that waits for others says that they have another secret, although they do not even start.
func TestBlockedByAnotherSecret(t *testing.T) {
	t.Parallel()
	c := &Cluster{t: t, dir: t.TempDir(), timeout: time.Second, Addrs: []string{freeport.Addr(t), freeport.Addr(t)},
		Nodes: map[protocol.NodeID]*ha.Node{}, dbs: map[protocol.NodeID]*Database{},
		disks: map[protocol.NodeID]*hungDisk{}}
	c.start(1)
	defer c.Stop(1)
	other := c.Config(2)
	other.Credentials.Secret = ha.NewSecret(bytes.Repeat([]byte("x"), 32))
	if _, err := ha.Open(c.Context(), other, &Database{}); !errors.Is(err, ha.ErrWrongSecret) {
		t.Errorf("with another secret: %v", err)
	}
	const want = "no answer from node 2; 127.0.0.1 has a different cluster secret: set the same one on all nodes"
	Await(t, "the reason is known", func() bool { return strings.HasSuffix(c.Nodes[1].Status().Blocked, want) })
}

// A node whose floor is lost or damaged does not start.
//
//test:long
func TestFloorIsNeverMadeUp(t *testing.T) {
	t.Parallel()
	c := Start(t)
	c.Primary(protocol.NoNode)
	c.Stop(1)
	path := filepath.Join(c.Config(1).StateDir(), "fencing.json")
	original, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, original[:len(original)/2], 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := ha.Open(c.Context(), c.Config(1), &Database{}); !errors.Is(err, fencing.ErrCorrupt) ||
		!strings.Contains(err.Error(), path) {
		t.Errorf("with half a fencing file: %v", err)
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if _, err := ha.Open(c.Context(), c.Config(1), &Database{}); err == nil || !strings.Contains(err.Error(), path) {
		t.Errorf("without a fencing file: %v", err)
	}
	if err := os.WriteFile(path, original, 0o600); err != nil {
		t.Fatal(err)
	}
	c.start(1)
}
