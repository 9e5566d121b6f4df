package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

// postgresEnv is the number of each kind of fault in TestPostgres. Without it, the primary is
// killed twice, with timeouts for a busy machine. With it, the nodes use the default timing.
const postgresEnv = "AIONDB_E2E_POSTGRES"

// writersEnv is the number of clients that write meanwhile. With one, the servers are almost at rest.
const writersEnv = "AIONDB_E2E_POSTGRES_WRITERS"

const (
	// postgresPatience limits the start of three servers, and each step after that.
	postgresPatience = 3 * time.Minute
	// postgresPause is how long a primary is stopped.
	postgresPause = 3 * time.Second
)

// defaultTiming is that of a node without settings. The nodes of a localcluster are faster.
var defaultTiming = []string{"AIONDB_HA_HEALTH_CHECK_INTERVAL_MS=", "AIONDB_HA_HEALTH_CHECK_TIMEOUT_MS=",
	"AIONDB_HA_ELECTION_TIMEOUT_MS="}

// postgresNodes is a cluster of PostgreSQL servers under load.
type postgresNodes struct {
	*localcluster.Cluster
	t    *testing.T
	load *localcluster.Load
}

// The primary's PostgreSQL server and its node are killed at the same moment while clients
// insert rows. Another server takes over, and has every acknowledged row.
//
//test:quick
func TestPostgres(t *testing.T) {
	if _, err := postgres.FindBin(); errors.Is(err, postgres.ErrNotInstalled) {
		t.Skip(err)
	}
	faults := []struct {
		name string
		do   func(*postgresNodes, protocol.NodeID)
	}{{"kill -9", (*postgresNodes).crash}, {"switchover", (*postgresNodes).handOver}, {"stop", (*postgresNodes).pause}}
	rounds, env := 2, patient
	if text := os.Getenv(postgresEnv); text == "" {
		faults = faults[:1]
	} else {
		var err error
		if rounds, err = strconv.Atoi(text); err != nil {
			t.Fatalf("%s=%s: want a number", postgresEnv, text)
		}
		env = defaultTiming
	}
	n := startPostgres(t, env)
	for _, fault := range faults {
		var times []time.Duration
		for range rounds {
			times = append(times, n.interrupt(fault.do))
		}
		slices.Sort(times)
		t.Logf("%-10s %d times: no acknowledged write for %v (median), %v (95%%), %v (longest)", fault.name, rounds,
			times[len(times)/2], times[len(times)*95/100], times[len(times)-1])
	}
	if err := n.load.Close(); err != nil {
		t.Fatal(err)
	}
	data, _, err := n.DumpPrimary(within(t, postgresPatience), 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%d rows acknowledged", n.load.Acked())
	acks := n.load.Acks()
	if lost := localcluster.LostWrites(acks, data, nil); len(lost) > 0 {
		t.Errorf("%d of %d acknowledged rows are lost, the first: %+v", len(lost), len(acks), lost[0])
	}
	if dual := localcluster.DualPrimaryAcks(acks); len(dual) > 0 {
		t.Errorf("a former primary acknowledged %d writes after its successor, the first: %+v", len(dual), dual[0])
	}
}

func startPostgres(t *testing.T, env []string) *postgresNodes {
	t.Helper()
	n := &postgresNodes{t: t}
	n.Cluster = newClusterWith(t, localcluster.Config{
		Engine: engines.Postgres, Dir: filepath.Join(postgresHome(t), "c"), Env: env})
	if err := n.StartAll(); err != nil {
		t.Fatal(err)
	}
	n.whole()
	var err error
	writers, _ := strconv.Atoi(os.Getenv(writersEnv))
	if n.load, err = n.NewLoad(localcluster.LoadConfig{Writers: writers}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.load.Close() })
	return n
}

// whole waits until all nodes follow one primary, and returns its ID.
func (n *postgresNodes) whole() protocol.NodeID {
	n.t.Helper()
	primary, err := n.WaitWhole(within(n.t, postgresPatience))
	if err != nil {
		n.t.Fatal(err)
	}
	return primary.NodeID
}

// interrupt injects a fault at the primary, and returns how long no write was acknowledged.
func (n *postgresNodes) interrupt(fault func(*postgresNodes, protocol.NodeID)) time.Duration {
	n.t.Helper()
	n.whole()
	if err := n.load.WaitAcks(within(n.t, postgresPatience), 100); err != nil {
		n.t.Fatal(err)
	}
	primary, epoch := acknowledger(n.load)
	fault(n, primary)
	if _, err := n.load.WaitEpoch(within(n.t, postgresPatience), epoch); err != nil {
		n.t.Fatal(err)
	}
	gap, _, ok := localcluster.Interruption(n.load.Acks(), epoch)
	if !ok {
		n.t.Fatal("there is no interruption to measure")
	}
	if !n.Running(primary) {
		if err := n.Start(primary); err != nil {
			n.t.Fatal(err)
		}
	}
	return gap
}

// crash kills the server and its node.
func (n *postgresNodes) crash(id protocol.NodeID) {
	n.t.Helper()
	if err := errors.Join(n.SignalServer(id, syscall.SIGKILL), n.Kill(id)); err != nil {
		n.t.Fatal(err)
	}
}

func (n *postgresNodes) handOver(id protocol.NodeID) {
	n.t.Helper()
	if err := n.Switchover(within(n.t, postgresPatience), id, protocol.NoNode); err != nil {
		n.t.Fatal(err)
	}
}

// pause stops the server and its node for a while.
func (n *postgresNodes) pause(id protocol.NodeID) {
	n.t.Helper()
	if err := errors.Join(n.Pause(id), n.SignalServer(id, syscall.SIGSTOP)); err != nil {
		n.t.Fatal(err)
	}
	time.AfterFunc(postgresPause, func() {
		if err := errors.Join(n.SignalServer(id, syscall.SIGCONT), n.Resume(id)); err != nil {
			n.t.Error(err)
		}
	})
}
