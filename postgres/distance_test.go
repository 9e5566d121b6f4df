package postgres

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// wire observes the streams that one node receives through its relay.
type wire struct {
	dials    atomic.Int32 // that have begun
	requests atomic.Int32 // after which the node waits for a round trip
	bytes    atomic.Int64
	thin     atomic.Bool  // it carries about a megabyte a second
	stalled  sync.RWMutex // while it is locked, nothing arrives
}

type wiredConn struct {
	net.Conn
	*wire
	replicates, asked atomic.Bool
}

func (c *wiredConn) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte("\x00replication\x00")) {
		c.replicates.Store(true)
	}
	if c.replicates.Load() && (p[0] != 'd' && p[0] != 'X' || bytes.HasSuffix(p, []byte("c\x00\x00\x00\x04"))) &&
		!c.asked.Swap(true) {
		c.requests.Add(1)
	}
	return c.Conn.Write(p)
}

func (c *wiredConn) Read(p []byte) (int, error) {
	if c.thin.Load() {
		p = p[:min(len(p), 20<<10)]
		_ = role.Sleep(context.Background(), 20*time.Millisecond)
	}
	n, err := c.Conn.Read(p)
	c.stalled.RLock()
	defer c.stalled.RUnlock()
	if c.asked.Store(false); c.replicates.Load() {
		c.bytes.Add(int64(n))
	}
	return n, err
}

// farCluster returns a workingCluster whose nodes believe that they are 100 ms apart, and their wires by ID.
func farCluster(t *testing.T, settings string) (*cluster, *[4]wire) {
	c, wires := emptyCluster(t), new([4]wire)
	for id := protocol.NodeID(1); id <= 3; id++ {
		db := c.open(id, func(cfg *Config) {
			dial := cfg.DialNode
			cfg.DialNode = func(ctx context.Context, to protocol.NodeID) (net.Conn, error) {
				wires[id].dials.Add(1)
				conn, err := dial(ctx, to)
				if err != nil {
					return nil, err
				}
				return &wiredConn{Conn: conn, wire: &wires[id]}, nil
			}
		})
		far := tripsOf(100 * time.Millisecond)
		db.UseRoundTrips(failover.RoundTrips{Recent: far, Shortest: far})
		c.nodes = append(c.nodes, db)
	}
	return c.work(settings), wires
}

// writeWAL writes about that many kilobytes of WAL, and does not wait for a replica.
func (c *cluster) writeWAL(id protocol.NodeID, kilobytes int) {
	c.t.Helper()
	c.must(id, fmt.Sprintf("SET synchronous_commit = local; SELECT count(pg_logical_emit_message(true, '', "+
		"repeat(md5(i::text), 32))) FROM generate_series(1, %d) i", kilobytes))
}

// untilFlushed waits until a replica has all WAL that a primary has now, and returns its end.
func (c *cluster) untilFlushed(id, primary protocol.NodeID) protocol.Position {
	c.t.Helper()
	end := c.position(primary)
	c.until(fmt.Sprintf("the WAL on node %d", id), func() error {
		if at := c.position(id); at.Compare(end) < 0 {
			return fmt.Errorf("it ends at %v, and at %v on the primary", at, end)
		}
		return nil
	})
	return end
}

// compareWithPlainStream checks that the last WAL file of a replica is what pg_receivewal gets from the primary.
func (c *cluster) compareWithPlainStream(id, primary protocol.NodeID) {
	c.t.Helper()
	end, s := c.untilFlushed(id, primary), c.nodes[primary-1].server
	dir := c.makeDir(fmt.Sprintf("plain-%d-%d", id, end.LSN))
	_, err := s.Programs().Run(c.within(), "pg_receivewal", "-h", s.Dir, "-p", strconv.Itoa(s.Port), "-U", AdminRole,
		"-D", dir, "--no-loop", "--no-sync", "--endpos", wal.FormatLSN(end.LSN-1))
	check(c.t, err)
	w, err := wal.Open(c.nodes[id-1].server.Data())
	check(c.t, err)
	own, size := w.File(end.Timeline, end.LSN), uint64(end.LSN)%w.SegmentSize
	if contentOf(own)[:size] != contentOf(filepath.Join(dir, filepath.Base(own)+wal.PartialSuffix))[:size] {
		c.t.Errorf("the first %d bytes of %s differ from the plain stream", size, own)
	}
}

// A replica follows a new primary in few round trips, and gets only the WAL that it lacks. Its files are the same as
// after a plain stream, even if its own copy was damaged.
func TestShortcutsEqualThePlainStream(t *testing.T) {
	c, wires := farCluster(t, "autovacuum = off\n"+decide.WaySetting+" = relay")
	const head, little = 2 << 20, 1 << 19
	c.switchWAL(1)
	c.writeWAL(1, head>>10)
	for i, step := range []struct {
		what         string
		lags, damage bool
		requests     int32
	}{
		{what: "it has all WAL", requests: 3}, // the login, and a request for each timeline
		{what: "it lags", lags: true, requests: 4},
		{what: "its file is damaged", damage: true, requests: 4},
	} {
		primary, epoch := protocol.NodeID(1+i%2), protocol.Epoch(4+2*i) // every other epoch is unused
		next := 3 - primary
		c.untilFlushed(3, primary)
		dials := wires[3].dials.Load()
		if step.lags {
			check(t, c.nodes[2].Fence(c.within(), epoch))
			c.writeWAL(primary, 100)
		}
		c.stopWritesFor(primary, next)
		fork := c.untilFlushed(next, primary)
		check(t, c.nodes[2].Fence(c.within(), epoch))
		if step.damage {
			w, err := wal.Open(c.nodes[2].server.Data())
			check(t, err)
			file, err := os.OpenFile(w.File(fork.Timeline, fork.LSN), os.O_WRONLY, 0)
			check(t, err)
			_, err = file.WriteAt([]byte("damaged, and not by an alignment"), head/2+100)
			check(t, errors.Join(err, file.Close()))
		}
		c.until("node 3 to dial ahead", func() error {
			if wires[3].dials.Load() < dials+2 {
				return errors.New("it has not")
			}
			return nil
		})
		c.elect(epoch, next, primary)
		requests, got := wires[3].requests.Load(), wires[3].bytes.Load()
		c.demote(3, epoch, next)
		c.compareWithPlainStream(3, next)
		c.compareWithPlainStream(primary, next)
		for _, id := range []protocol.NodeID{3, primary} { // or they would archive that partial file after a promotion
			w, err := wal.Open(c.nodes[id-1].server.Data())
			check(t, err)
			done := filepath.Join(w.Path, "archive_status", filepath.Base(w.File(fork.Timeline, fork.LSN))+".done")
			if _, err := os.Stat(done); err != nil {
				t.Errorf("%s: node %d has not marked the last file of the old timeline: %v", step.what, id, err)
			}
		}
		requests, got = wires[3].requests.Load()-requests, wires[3].bytes.Load()-got
		if requests > step.requests || (got > little) != step.damage {
			t.Errorf("%s: node 3 follows after %d requests and %d bytes", step.what, requests, got)
		}
	}

	got := wires[3].bytes.Load()
	c.must(2, "SELECT pg_terminate_backend(pid) FROM pg_stat_replication") // the streams begin again on their timeline
	c.must(2, "INSERT INTO t VALUES (2)")
	c.untilRows(3, "2")
	c.compareWithPlainStream(3, 2)
	if got = wires[3].bytes.Load() - got; got > little {
		t.Errorf("node 3 gets %d bytes for a new stream", got)
	}
}

// A move takes about 13 round trips, for which commits would wait.
func TestFarReplicaThatCommitsNeedStaysOnTheRelay(t *testing.T) {
	c, _ := farCluster(t, decide.WaySetting+" = relay")
	c.kill(3)
	c.untilAnswer(1, "SELECT count(*) FROM pg_stat_replication", "1")
	c.configure(2, decide.WaySetting+" = direct")
	c.untilWay(2, decide.RelayWay, "at its distance")
}

// PostgreSQL does not count a replica that catches up. Its primary must not resign for that.
func TestPrimaryCanCommitWhileAReplicaCatchesUp(t *testing.T) {
	c, wires := farCluster(t, decide.WaySetting+" = relay")
	c.kill(3)
	c.nodes[0].server.Distances.Use(tripsOf(300 * time.Millisecond)) // the new stream may take six seconds
	wires[2].thin.Store(true)
	c.writeWAL(1, 30_000)
	c.nodes[1].relay.Stop(c.within()) // the follower connects it again
	c.untilCommitsWait()
	wires[2].thin.Store(false)
	c.must(1, "INSERT INTO t VALUES (2)")
}

// Lost packets can delay the reports of the primary's node for seconds, while the WAL of a direct stream arrives.
func TestReplicaServesWhileItsWALArrives(t *testing.T) {
	c, wires := farCluster(t, "")
	db := c.nodes[1]
	db.server.Distances.UsePaths(tripsOf(0))
	c.untilWay(2, decide.DirectWay, "")
	c.untilFault(2, "")
	wires[2].stalled.Lock()
	defer wires[2].stalled.Unlock()
	c.staysWithoutFault(2, func() { c.must(1, "SELECT txid_current()") })
}

// staysWithoutFault watches a node for longer than its stream may stand still.
func (c *cluster) staysWithoutFault(id protocol.NodeID, meanwhile func()) {
	c.t.Helper()
	began := time.Now()
	c.until("a time that would make a fault", func() error {
		meanwhile()
		if fault := c.nodes[id-1].Condition().Fault; fault != "" {
			c.t.Fatalf("after %v: %s", time.Since(began), fault)
		}
		if time.Since(began) < 2500*time.Millisecond {
			return errors.New("it has not passed")
		}
		return nil
	})
}

func (c *cluster) untilCommitsWait() {
	c.t.Helper()
	c.until("the warning", func() error {
		got := c.nodes[0].Condition()
		if got.CannotCommit {
			c.t.Fatalf("the primary has the fault %q", got.Fault)
		}
		if !slices.ContainsFunc(got.Warnings, func(w string) bool { return strings.Contains(w, "catches up") }) {
			return fmt.Errorf("it has %q", got.Warnings)
		}
		return nil
	})
}

// Both replicas stream and advance, but need a minute for a bulk load. Then only one does, which is not the successor.
func TestBulkLoadOnThinLinks(t *testing.T) {
	c, wires := farCluster(t, decide.WaySetting+" = relay")
	c.untilAnswer(1, "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'", "2")
	wires[2].thin.Store(true)
	wires[3].thin.Store(true)
	c.writeWAL(1, 60_000)
	c.untilCommitsWait()

	wires[2].thin.Store(false)
	c.must(1, "INSERT INTO t VALUES (2)")
	c.handOver(stepTimeout)
	if log := process.LogTail(c.nodes[0].server.Path(process.LogFile)); strings.Contains(log, "immediate shutdown") {
		t.Errorf("the shutdown has waited for node 3 until its limit:\n%s", log)
	}
	c.untilLevel(2)
	wires[3].thin.Store(false)
	c.elect(3, 2, 3)
	c.demote(3, 3, 2)
	c.untilRows(3, "2")
}
