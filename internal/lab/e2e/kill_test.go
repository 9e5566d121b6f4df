package e2e

import (
	"cmp"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// seedEnv repeats a run of the tests that choose at random.
const seedEnv = "AIONDB_E2E_SEED"

func newRand(t *testing.T) *rand.Rand {
	t.Helper()
	seed := rand.Uint64()
	if text := os.Getenv(seedEnv); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("%s=%d repeats the choices of this run", seedEnv, seed)
	return rand.New(rand.NewPCG(seed, 0))
}

// Nodes are killed at random times under write load and started again. Every node comes back,
// and no acknowledged write is lost.
func TestKillAnyNodeAtAnyMoment(t *testing.T) {
	const rounds, nodes = 20, 3
	random := newRand(t)
	c, _ := startCluster(t, nodes)
	load := newLoad(t, c)
	kills := map[protocol.NodeID]int{}
	primaries := 0
	for round := range rounds {
		if err := load.WaitAcks(within(t, time.Minute), 1+random.IntN(100)); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		victim := protocol.NodeID(1 + random.IntN(nodes))
		if s, err := c.Status(t.Context(), victim); err == nil && s.Role == protocol.RolePrimary {
			primaries++
		}
		kills[victim]++
		load.Mark("kill", victim)
		if err := c.Kill(victim); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		if random.IntN(2) == 0 { // sometimes it stays down for a while, and the others continue without it
			if err := load.WaitAcks(within(t, time.Minute), 1+random.IntN(50)); err != nil {
				t.Fatalf("round %d, node %d down: %v", round, victim, err)
			}
		}
		if err := c.Start(victim); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		if exited := c.Exited(); exited != nil {
			t.Fatalf("round %d: %v", round, exited)
		}
	}
	if err := load.WaitAcks(within(t, time.Minute), 50); err != nil {
		t.Fatal(err)
	}
	if err := load.Close(); err != nil {
		t.Fatal(err)
	}
	settle(t, c) // all three: each came back
	data, _, err := c.DumpPrimary(within(t, time.Minute), 0)
	if err != nil {
		t.Fatal(err)
	}
	acks := load.Acks()
	t.Logf("kills by node %v, %d of them of the primary; %d writes acknowledged, last epoch %d", kills, primaries,
		len(acks), load.Epoch())
	checkRecord(t, acks, data)

	c.Shutdown(true)
	for _, n := range c.Nodes() { // the kills have damaged no log
		if r := run(t, os.Environ(), "log", "verify", n.StateDir()); r.code != 0 {
			t.Errorf("log verify of node %d: status %d\n%s%s", n.ID, r.code, r.stdout, r.stderr)
		}
	}
}

// checkRecord compares the record of a load with the data of the final primary.
func checkRecord(t *testing.T, acks []localcluster.Op, data map[string]string) {
	t.Helper()
	if lost := localcluster.LostWrites(acks, data, nil); len(lost) > 0 {
		t.Errorf("%d of %d acknowledged writes are lost, the first: %+v", len(lost), len(acks), lost[0])
	}
	if dual := localcluster.DualPrimaryAcks(acks); len(dual) > 0 {
		t.Errorf("%d acknowledgements by an older epoch after a newer one, the first: %+v", len(dual), dual[0])
	}
}

// acknowledger returns the latest primary that has acknowledged a write, and its epoch. On a busy machine that may be
// another one than before the last wait.
func acknowledger(load *localcluster.Load) (protocol.NodeID, protocol.Epoch) {
	last := slices.MaxFunc(load.Acks(), func(a, b localcluster.Op) int { return cmp.Compare(a.Epoch, b.Epoch) })
	return last.Node, last.Epoch
}

// A paused primary is replaced. When it continues, its lease has expired, so it
// acknowledges nothing more. An answer that it was about to send is marked as no longer
// valid. No write is lost, and the node becomes a replica.
//
//test:quick
func TestPausedPrimaryIsReplaced(t *testing.T) {
	const pauses = 5
	c, _ := startCluster(t, 3)
	load := newLoad(t, c)
	ctx := within(t, 4*time.Minute)
	for range pauses {
		if err := load.WaitAcks(ctx, 50); err != nil {
			t.Fatal(err)
		}
		primary, old := acknowledger(load)
		if err := c.Pause(primary); err != nil {
			t.Fatal(err)
		}
		first, err := load.WaitEpoch(ctx, old)
		if err != nil {
			t.Fatal(err)
		}
		if first.Node == primary {
			t.Fatalf("the paused node acknowledged %+v", first)
		}
		if err := load.WaitAcks(ctx, 50); err != nil {
			t.Fatal(err)
		}
		if err := c.Resume(primary); err != nil {
			t.Fatal(err)
		}
		if err := load.WaitAcks(ctx, 50); err != nil {
			t.Fatal(err)
		}
		settle(t, c)
	}
	if err := load.Close(); err != nil {
		t.Fatal(err)
	}
	data, _, err := c.DumpPrimary(ctx, 0)
	if err != nil {
		t.Fatal(err)
	}
	checkRecord(t, load.Acks(), data)
}
