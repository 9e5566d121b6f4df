package ha

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/protocol"
)

// patience bounds every wait of these tests. It is much longer than necessary, because
// machines that run tests are slow and shared.
const patience = 60 * time.Second

// modelDatabase is a Database without data that records its calls.
type modelDatabase struct {
	mu       sync.Mutex
	position protocol.Position
	floor    protocol.Epoch
	primary  protocol.Epoch // epoch of its promotion; 0: a replica
	follows  Demotion
	reports  Condition
	writing  time.Time // start of the failure; zero: none
	confirm  func()    // Promotion.Acknowledging, which the model does not call
}

func (d *modelDatabase) Position(context.Context) (protocol.Position, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.position, nil
}

func (d *modelDatabase) Fence(_ context.Context, epoch protocol.Epoch) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.floor = max(d.floor, epoch)
	return nil
}

func (d *modelDatabase) Promote(_ context.Context, p Promotion) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p.Epoch < d.floor {
		return fmt.Errorf("epoch %d is fenced off by %d", p.Epoch, d.floor)
	}
	d.primary, d.confirm = p.Epoch, p.Acknowledging
	return nil
}

func (d *modelDatabase) Demote(_ context.Context, to Demotion) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.primary, d.follows = 0, to
	return nil
}

func (d *modelDatabase) following() protocol.NodeID {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.follows.Primary
}

// testCluster is a cluster of three nodes in this process, on loopback.
type testCluster struct {
	t     *testing.T
	addrs []string
	dir   string
	nodes map[protocol.NodeID]*Node
	dbs   map[protocol.NodeID]*modelDatabase
	disks map[protocol.NodeID]*hungDisk

	witness protocol.NodeID // the witness; NoNode: there is none
	maxLag  uint64          // max_failover_lag of nodes started from now on
	timeout time.Duration   // health check timeout of nodes started from now on
}

func newTestCluster(t *testing.T) *testCluster {
	return newTestClusterWith(t, protocol.NoNode)
}

func newTestClusterWith(t *testing.T, witness protocol.NodeID) *testCluster {
	c := &testCluster{t: t, witness: witness, timeout: time.Second, dir: t.TempDir(), nodes: map[protocol.NodeID]*Node{},
		dbs:   map[protocol.NodeID]*modelDatabase{},
		disks: map[protocol.NodeID]*hungDisk{}}
	for len(c.addrs) < 3 {
		if addr := freeAddr(t); !slices.Contains(c.addrs, addr) {
			c.addrs = append(c.addrs, addr)
		}
	}
	t.Cleanup(func() {
		for id := range c.nodes {
			c.stop(id)
		}
	})
	for id := range protocol.NodeID(3) {
		c.start(id + 1)
	}
	return c
}

// freeAddr finds a port that is free for TCP and UDP.
func freeAddr(t *testing.T) string { return freeport.Addr(t) }

func (c *testCluster) config(id protocol.NodeID) Config {
	return Config{
		Witness:        id == c.witness,
		MaxFailoverLag: c.maxLag,
		NodeID:         id,
		Nodes:          c.addrs,
		Credentials:    Credentials{Secret: NewSecret(bytes.Repeat([]byte("k"), 32))},
		DataDir:        filepath.Join(c.dir, id.String()),
		DatabaseAddr:   "db" + id.String() + ":5433",
		// Slow enough for the race detector on a busy machine.
		HealthCheckInterval: 50 * time.Millisecond,
		HealthCheckTimeout:  c.timeout,
		ElectionTimeout:     2 * c.timeout,
	}
}

func (c *testCluster) start(id protocol.NodeID) {
	c.t.Helper()
	db, disk := &modelDatabase{}, &hungDisk{FS: vfs.OS{}}
	prepared, err := Prepare(c.t.Context(), c.config(id))
	if err != nil {
		c.t.Fatalf("node %d: %v", id, err)
	}
	prepared.files.Probe.Disk = disk
	var given Database
	if id != c.witness {
		given, c.dbs[id] = db, db
	}
	node, err := prepared.Open(c.t.Context(), given)
	if err != nil {
		c.t.Fatalf("node %d: %v", id, err)
	}
	c.nodes[id], c.disks[id] = node, disk
}

func (c *testCluster) stop(id protocol.NodeID) {
	if err := c.nodes[id].Close(); err != nil {
		c.t.Errorf("closing node %d: %v", id, err)
	}
	delete(c.nodes, id)
}

// await waits until condition holds, and fails the test if that takes too long.
func await(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !condition(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting: %s", what)
		}
	}
}

// primary waits until every running node agrees on a primary other than not.
func (c *testCluster) primary(not protocol.NodeID) (agreed protocol.NodeID) {
	c.t.Helper()
	await(c.t, fmt.Sprintf("all nodes agree on a primary that is not %d", not), func() bool {
		agreed = protocol.NoNode
		for _, n := range c.nodes {
			s := n.Status()
			if s.Primary == protocol.NoNode || s.Primary == not || agreed != protocol.NoNode && s.Primary != agreed {
				return false
			}
			agreed = s.Primary
		}
		epoch, open := c.nodes[agreed].Guard().Epoch()
		return open && c.nodes[agreed].Guard().Check(epoch) == nil
	})
	return agreed
}

func (c *testCluster) context() context.Context {
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	c.t.Cleanup(cancel)
	return ctx
}

func TestClusterElectsFollowsAndForwards(t *testing.T) {
	c := newTestCluster(t)
	primary := c.primary(protocol.NoNode)
	for id, db := range c.dbs {
		if id != primary {
			await(t, "the replicas follow the primary", func() bool { return db.following() == primary })
		}
	}
	// Every node accepts proposals and reads the writes of the others.
	for id, n := range c.nodes {
		key := []byte("written at " + id.String())
		result, err := n.Propose(c.context(), command.KvWrite{Key: key, Value: []byte("v")})
		if err != nil || result.Index == 0 || !result.Changed {
			t.Fatalf("proposing at node %d: %+v, %v", id, result, err)
		}
		for other, n := range c.nodes {
			var found bool
			freshness, err := n.Read(c.context(), fsm.Linearizable, func(s *fsm.State) { _, found = s.KVGet(key) })
			if err != nil || !found || freshness.Stale || freshness.Index < result.Index {
				t.Fatalf("reading at node %d what node %d wrote: found %v, %+v, %v", other, id, found, freshness, err)
			}
		}
	}
	// Every node registers its database.
	await(t, "all databases are registered", func() bool {
		registered := 0
		for _, info := range c.nodes[primary].Nodes() {
			if info.DatabaseAddress == "db"+info.NodeID.String()+":5433" {
				registered++
			}
		}
		return registered == 3
	})
	// A refusal of the state machine reaches the caller at every node.
	for id, n := range c.nodes {
		_, err := n.Propose(c.context(), command.AssignShard{TableID: 1, NodeID: 99})
		if !errors.Is(err, fsm.ErrRefused) || !strings.Contains(err.Error(), "99") {
			t.Errorf("assigning a shard to an unknown node at node %d: %v", id, err)
		}
		if _, err := n.Propose(c.context(), command.KvWrite{Key: []byte("ha/timeline/1")}); !errors.Is(err, fsm.ErrRefused) {
			t.Errorf("writing a reserved key at node %d: %v", id, err)
		}
	}
}

func TestSwitchoverFromAnyNodeAndRestart(t *testing.T) {
	c := newTestCluster(t)
	first := c.primary(protocol.NoNode)
	target := first%3 + 1
	asked := target%3 + 1 // neither the primary nor the target
	before := c.nodes[first].Status().Epoch
	if err := c.nodes[asked].Switchover(c.context(), target); err != nil {
		t.Fatalf("switchover to node %d, requested at node %d: %v", target, asked, err)
	}
	if got := c.primary(first); got != target {
		t.Fatalf("node %d is primary after a switchover to node %d", got, target)
	}
	if after := c.nodes[target].Status().Epoch; after <= before {
		t.Fatalf("epoch %d after epoch %d", after, before)
	}
	if _, err := c.nodes[first].Guard().Context(before); err == nil {
		t.Fatal("the guard of the old primary still has an open epoch")
	}
	// A primary that is closed hands over, and returns as a replica.
	c.stop(target)
	second := c.primary(target)
	c.start(target)
	await(t, "the restarted node follows", func() bool { return c.dbs[target].following() == second })
	if floor := c.nodes[target].Status().Floor; floor < before {
		t.Fatalf("floor %d after a restart, was at least %d", floor, before)
	}
}

// A change of the timing reaches all nodes while they run, and outlives a restart. The settings
// of a node do not.
//
//test:long
func TestTimingOfTheCluster(t *testing.T) {
	c := newTestCluster(t)
	c.primary(protocol.NoNode)
	uses := func(ms int64) {
		t.Helper()
		await(t, fmt.Sprintf("all nodes use a timeout of %d ms", ms), func() bool {
			for _, n := range c.nodes {
				if now := n.Timing(); !now.Adopted || now.HealthCheckTimeoutMS != ms {
					return false
				}
			}
			return true
		})
	}
	uses(c.timeout.Milliseconds())
	if err := c.nodes[2].SetTiming(c.context(), Timing{HealthCheckTimeoutMS: 1500}, "a test"); err != nil {
		t.Fatal(err)
	}
	uses(1500)
	for _, bad := range []Timing{{}, {HealthCheckTimeoutMS: 5}, {HealthCheckTimeoutMS: 1 << 60},
		{HealthCheckTimeoutMS: -1}, {HealthCheckTimeoutMS: 500, ElectionTimeoutMS: 400}} {
		if err := c.nodes[2].SetTiming(c.context(), bad, ""); !errors.Is(err, fsm.ErrRefused) {
			t.Errorf("%+v: %v", bad, err)
		} else if text := err.Error(); strings.Contains(text, "\n") || strings.Contains(text, "Timeout:") {
			t.Errorf("%+v: want one line in the operator's words: %q", bad, text)
		}
	}
	c.stop(3)
	c.timeout = 3 * time.Second
	c.start(3)
	uses(1500)
	warnings := strings.Join(c.nodes[3].Status().Warnings, " ")
	if !strings.Contains(warnings, "timeout of 3s and an election timeout of 6s, but the cluster uses 1.5s and 3.6s") {
		t.Errorf("warnings: %s", warnings)
	}
}

// A node that has lost its state directory runs, but neither votes nor stores anything. A restart of
// another node would stop all writes.
func TestLostDirectoryIsNoVoter(t *testing.T) {
	c := newTestCluster(t)
	c.primary(protocol.NoNode)
	for id, n := range c.nodes {
		await(t, "it is safe to restart a node", func() bool { return n.Status().RestartRisk == "" })
		if s := n.Status(); s.Quorum.Reachable != 3 {
			t.Errorf("node %d: %+v", id, s.Quorum)
		}
	}
	const lost = 2
	c.stop(lost)
	if err := os.RemoveAll(c.config(lost).DataDir); err != nil {
		t.Fatal(err)
	}
	c.start(lost)
	for _, id := range []protocol.NodeID{1, 3} {
		const risk = "node 2 has lost its state directory"
		await(t, "the loss is known", func() bool { return c.nodes[id].Status().RestartRisk == risk })
		s := c.nodes[id].Status()
		if !slices.Contains(s.Warnings, risk+": run `aiondb-ha node replace 2`") || s.Quorum.Reachable != 2 {
			t.Errorf("node %d: %+v, warnings %q", id, s.Quorum, s.Warnings)
		}
	}
}

func TestNoQuorum(t *testing.T) {
	c := newTestCluster(t)
	survivor := c.primary(protocol.NoNode)
	if _, err := c.nodes[survivor].Propose(c.context(), command.UpdateConfig{Key: "k", Value: "v"}); err != nil {
		t.Fatal(err)
	}
	for _, id := range []protocol.NodeID{survivor%3 + 1, (survivor+1)%3 + 1} {
		c.stop(id)
	}
	n := c.nodes[survivor]
	const deadline = 5 * time.Second
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	_, err := n.Propose(ctx, command.UpdateConfig{Key: "k", Value: "w"})
	if !errors.Is(err, ErrNoQuorum) || !strings.Contains(err.Error(), "1 of 3 voters answer") {
		t.Fatalf("proposing alone: %v", err)
	}
	if ctx.Err() != nil {
		t.Error("the answer came after the deadline")
	}
	ctx, cancel = context.WithTimeout(t.Context(), deadline)
	defer cancel()
	if _, err := n.Read(ctx, fsm.Linearizable, func(*fsm.State) {}); !errors.Is(err, ErrNoQuorum) ||
		errors.Is(err, ErrOutcomeUnknown) {
		t.Errorf("reading alone: %v", err)
	}
	var value string
	freshness, err := n.Read(ctx, fsm.Stale, func(s *fsm.State) { value, _ = s.Config("k") })
	if err != nil || value == "" || !freshness.Stale || freshness.AgeMS < 0 {
		t.Errorf("stale read alone: %q, %+v, %v", value, freshness, err)
	}
	// With one more node, the cluster works again.
	c.start(survivor%3 + 1)
	c.primary(protocol.NoNode)
	if _, err := n.Propose(c.context(), command.UpdateConfig{Key: "k", Value: "x"}); err != nil {
		t.Fatalf("proposing with a quorum again: %v", err)
	}
}

// A caller that gives up learns nothing about the other nodes, at whichever moment it does.
func TestImpatientCallsDoNotBlameTheCluster(t *testing.T) {
	c := newTestCluster(t)
	primary := c.primary(protocol.NoNode)
	for _, n := range []*Node{c.nodes[primary], c.nodes[primary%3+1]} {
		check := func(what string, err, want error) {
			if err != nil && (!errors.Is(err, want) || errors.Is(err, ErrNoQuorum) || errors.Is(err, ErrNotLeader)) {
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
		_, adding := n.AddMember(ctx, freeAddr(t), MemberOptions{})
		_, choosing := n.AutoTiming(ctx, "")
		for what, err := range map[string]error{"AddMember": adding, "AutoTiming": choosing,
			"RemoveMember":  n.RemoveMember(ctx, 3, MemberOptions{}),
			"ReplaceMember": n.ReplaceMember(ctx, n.ID()%3+1, MemberOptions{}),
			"Move":          n.Move(ctx, []protocol.NodeID{1}, MemberOptions{}),
			"Switchover":    n.Switchover(ctx, protocol.NoNode),
			"SetTiming":     n.SetTiming(ctx, Timing{HealthCheckTimeoutMS: 1500}, ""),
		} {
			check(what, err, context.Canceled)
		}
	}
}

func TestCloseTwiceAndAfterwards(t *testing.T) {
	c := newTestCluster(t)
	n := c.nodes[c.primary(protocol.NoNode)]
	first := n.Close()
	if second := n.Close(); first != nil || second != nil {
		t.Errorf("closing twice: %v, then %v", first, second)
	}
	if _, err := n.Propose(c.context(), command.Noop{}); !errors.Is(err, ErrClosed) {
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
func TestClosingNodeAnswers(t *testing.T) {
	c := newTestCluster(t)
	c.primary(protocol.NoNode)
	node := c.nodes[1]
	node.end() // as Close does first
	for range 50 {
		if _, err := node.core.HandleMessage(t.Context(), 2, node.core.Driver.Heartbeat()); err != nil {
			t.Fatalf("a heartbeat: %v", err)
		}
	}
}

func TestOpenRefuses(t *testing.T) {
	c := newTestCluster(t)
	c.primary(protocol.NoNode)
	stranger := c.config(2)
	stranger.Secret = NewSecret(bytes.Repeat([]byte("x"), 32))
	stranger.BindAddr, stranger.DataDir = freeAddr(t), filepath.Join(t.TempDir(), "new")
	taken := c.config(1)
	taken.DataDir = filepath.Join(t.TempDir(), "new")
	inUse := c.config(1)
	inUse.BindAddr = freeAddr(t)
	for _, tc := range []struct {
		name string
		cfg  Config
		want string
	}{
		{"another secret", stranger, "cluster secret"},
		{"a taken port", taken, c.addrs[0]},
		{"a directory in use", inUse, inUse.StateDir()},
	} {
		_, err := Open(c.context(), tc.cfg, &modelDatabase{})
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
	c := &testCluster{t: t, dir: t.TempDir(), timeout: time.Second, addrs: []string{freeAddr(t), freeAddr(t)},
		nodes: map[protocol.NodeID]*Node{}, dbs: map[protocol.NodeID]*modelDatabase{},
		disks: map[protocol.NodeID]*hungDisk{}}
	c.start(1)
	defer c.stop(1)
	other := c.config(2)
	other.Secret = NewSecret(bytes.Repeat([]byte("x"), 32))
	if _, err := Open(c.context(), other, &modelDatabase{}); !errors.Is(err, ErrWrongSecret) {
		t.Errorf("with another secret: %v", err)
	}
	const want = "no answer from node 2; 127.0.0.1 has a different cluster secret: set the same one on all nodes"
	await(t, "the reason is known", func() bool { return strings.HasSuffix(c.nodes[1].Status().Blocked, want) })
}

// A node whose floor is lost or damaged does not start.
func TestFloorIsNeverMadeUp(t *testing.T) {
	c := newTestCluster(t)
	c.primary(protocol.NoNode)
	c.stop(1)
	path := c.config(1).withDefaults().FencingTokenPath
	original, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, original[:len(original)/2], 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(c.context(), c.config(1), &modelDatabase{}); !errors.Is(err, fencing.ErrCorrupt) ||
		!strings.Contains(err.Error(), path) {
		t.Errorf("with half a fencing file: %v", err)
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(c.context(), c.config(1), &modelDatabase{}); err == nil || !strings.Contains(err.Error(), path) {
		t.Errorf("without a fencing file: %v", err)
	}
	if err := os.WriteFile(path, original, 0o600); err != nil {
		t.Fatal(err)
	}
	c.start(1)
}
