package aiondb

import (
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/internal/lab/aiontest"
	"github.com/aiondb/aiondb-ha/internal/lab/handrun"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestMain(m *testing.M) { aiontest.Main(m) }

type group struct {
	*handrun.Group[*DB]
	addrs []string // for clients, by ID-1
	tune  func(*Config)
}

func newGroup(t *testing.T, voters protocol.NodeID) *group {
	g, bin := &group{tune: func(*Config) {}}, aiontest.Server(t)
	for range 3 {
		g.addrs = append(g.addrs, aiontest.FreeAddr(t))
	}
	g.Group = handrun.New(t, voters, func(id protocol.NodeID, l net.Listener) (*DB, error) {
		cfg := Config{NodeID: id, Dir: g.Dir(id), Bin: bin, Addr: g.addrs[id-1], Environ: aiontest.Environ(),
			Listener: l, DialNode: g.DialNode}
		g.tune(&cfg)
		return Open(cfg)
	})
	t.Cleanup(func() {
		if len(g.Failures) > 0 {
			t.Errorf("a primary has failed: %v", <-g.Failures)
		}
	})
	return g
}

const table = "CREATE TABLE t (n INT PRIMARY KEY, v TEXT)"

// racedLogins is for many logins at once. The server allows 5 s for each and then counts a wrong password, and the race
// detector makes a client's hash nine times slower.
const racedLogins = "AIONDB_PGWIRE_STARTUP_TIMEOUT_MS=45000"

// begin starts nodes, promotes the first, and creates the table.
func (g *group) begin(ids ...protocol.NodeID) *aiontest.Client {
	g.T.Helper()
	g.Start(ids...)
	c := g.promote(ids[0])
	c.Do(table)
	return c
}

func (g *group) promote(id protocol.NodeID) *aiontest.Client {
	g.T.Helper()
	g.Promote(id)
	return g.connect()
}

// restart gives a single voter a new server.
func (g *group) restart() *aiontest.Client {
	g.T.Helper()
	g.Stop(1)
	g.Start(1)
	return g.promote(1)
}

func (g *group) connect() *aiontest.Client {
	g.T.Helper()
	return aiontest.Connect(g.T, aiontest.ConnString(g.addrs...))
}

func (g *group) await(what string, condition func() bool) {
	g.T.Helper()
	handrun.Eventually(g.T, func() string { return map[bool]string{false: what}[condition()] })
}

func (g *group) awaitCondition(id protocol.NodeID, text string) {
	g.T.Helper()
	g.await(text, func() bool { return strings.Contains(fmt.Sprint(g.DBs[id].Condition()), text) })
}

func (g *group) awaitFailure(text string) {
	g.T.Helper()
	g.await("a failure", func() bool { return len(g.Failures) > 0 })
	wantError(g.T, <-g.Failures, text)
}

func (g *group) serverPID(id protocol.NodeID) (pid int) {
	g.Must(durable.ReadJSON(filepath.Join(g.Dir(id), serverName, pidName), &pid))
	return pid
}

func wantError(t testing.TB, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want an error with %q", err, text)
	}
}

// inBackground returns the error of a statement when it has one.
func inBackground(c *aiontest.Client, sql string) chan error {
	result := make(chan error, 1)
	go func() { _, err := c.Try(sql); result <- err }()
	return result
}

func insert(n, bytes int) string {
	return fmt.Sprintf("INSERT INTO t (n, v) VALUES (%d, '%s')", n, strings.Repeat("v", bytes))
}

//test:quick
func TestNoAnswerWithoutAQuorum(t *testing.T) {
	g := newGroup(t, 3)
	writer, reader := g.begin(1, 2), g.connect()
	g.Stop(2)
	written := inBackground(writer, insert(1, 1))
	g.awaitCondition(1, "commits do not complete")
	read := inBackground(reader, "SELECT n FROM t")
	g.await("some time", func() bool { return g.DBs[1].tenure.Load().waited() > probeFault+200*time.Millisecond })
	g.Stop(1)
	if err := <-written; err == nil || stateOf(err) != "" || <-read == nil {
		t.Fatalf("a client has heard of a write that no quorum has: %v", err)
	}
	g.Start(1, 2, 3)
	g.promote(2).Do(insert(2, 1))
	g.Level(2, 1)
	g.Stop(2, 3)
	g.Start(3)
	g.promote(g.Fence()).Want("SELECT n FROM t", "2")
}

//test:quick
func TestNoAnswerWithoutALease(t *testing.T) {
	g := newGroup(t, 1)
	g.begin(1)
	now := g.DBs[1].tenure.Load()
	idle := &tenure{Promotion: now.Promotion, ctx: t.Context(), rounds: rounds{run: func() error { return nil }}}
	g.Must(idle.confirm())
	g.Guards[1].Close(errors.New("deposed"))
	wantError(t, idle.confirm(), "deposed")
}

//test:quick
func TestRoundsBeginAfterTheCall(t *testing.T) {
	var written, shipped atomic.Int64
	r := rounds{run: func() error {
		cut := written.Load()
		runtime.Gosched()
		shipped.Store(cut)
		return nil
	}}
	var callers sync.WaitGroup
	for range 8 {
		callers.Go(func() {
			for range 500 {
				if mine := written.Add(1); r.await() != nil || shipped.Load() < mine {
					t.Errorf("write %d was confirmed before its round", mine)
					return
				}
			}
		})
	}
	callers.Wait()
}

// A node that wins the next epoch keeps its server, whatever became of the round in flight.
func TestServerOutlivesItsEpoch(t *testing.T) {
	g := newGroup(t, 3)
	c := g.begin(1, 2)
	pid := g.serverPID(1)
	g.Stop(2)
	unknown := inBackground(c, insert(1, 1))
	g.awaitCondition(1, "commits do not complete")
	g.Start(2)
	g.promote(1).Do(insert(2, 1))
	if <-unknown == nil || g.serverPID(1) != pid {
		t.Fatal("the old session has continued, or the server has not")
	}
	g.Level(1, 2)
	g.Stop(1)
	g.Start(3)
	g.promote(2).Want("SELECT n FROM t", "1", "2")
}

func TestServerThatDiesOrHangs(t *testing.T) {
	g := newGroup(t, 1)
	g.begin(1).Do(insert(1, 1))
	for signal, want := range map[syscall.Signal]string{syscall.SIGKILL: "", syscall.SIGSTOP: "has not answered"} {
		g.Must(syscall.Kill(g.serverPID(1), signal))
		g.awaitFailure(want)
		if g.DBs[1].Condition().Fault == "" {
			t.Errorf("no fault after %v", signal)
		}
		g.promote(1).Want("SELECT n FROM t", "1")
	}
}

//test:quick
func TestSwitchoverLetsTransactionsEnd(t *testing.T) {
	g := newGroup(t, 1)
	open, waiting := g.begin(1), g.connect()
	open.Do("BEGIN", insert(1, 1))
	gate := g.DBs[1].tenure.Load().gate
	release := gate.Hold()
	held := inBackground(waiting, insert(2, 1))
	if gate.AwaitIdle(t.Context(), 50*time.Millisecond) {
		t.Fatal("idle with an open transaction")
	}
	open.Do("COMMIT")
	g.Must(g.DBs[1].StopWrites(g.Context()))
	release()
	g.promote(1).Want("SELECT n FROM t", "1")
	wantError(t, <-held, "57P01")
}

func TestAlteredRoleOfTheNode(t *testing.T) {
	g := newGroup(t, 1)
	c := g.begin(1)
	alter := "ALTER ROLE " + g.DBs[1].mirror.Summary().Login.User + " PASSWORD 'An0ther-password'"
	_, err := c.Try(alter)
	wantError(t, err, "the nodes log in with this role")
	_, err = g.DBs[1].server.control.query(t.Context(), alter) // as a procedure could
	g.Must(err)
	c.Do(insert(9, 1))
	g.Stop(1)
	g.Start(1)
	g.Promote(1)
	g.awaitFailure("SQLSTATE 28")
	g.promote(1).Do(insert(1, 1))
}

func TestCheckpointsAndCopies(t *testing.T) {
	g := newGroup(t, 3)
	g.tune = func(c *Config) { c.CheckpointBytes, c.Environ = 32<<10, aiontest.Environ(racedLogins) }
	g.begin(1, 2)
	w := aiontest.StartWorkload(t, aiontest.ConnString(g.addrs...))
	g.await("checkpoints", func() bool {
		stats, _ := jsonlstore.Stat(g.Dir(1))
		return stats.First > 1 && g.DBs[1].mirror.Summary().SnapshotBytes > 0
	})
	w.Progress(0)
	w.Stop()
	g.Start(3)
	g.Follow()
	g.Level(1, 3)
	g.Stop(2)
	g.connect().Do(insert(1, 3<<20))
	g.Stop(1, 3)
	g.Start(2, 3)
	w.Verify(g.promote(3))
}

func TestOpenTransactionDelaysNoCheckpoint(t *testing.T) {
	g := newGroup(t, 1)
	g.tune = func(c *Config) { c.CheckpointBytes = 8 << 10 }
	long, short := g.begin(1), g.connect()
	long.Do("BEGIN", insert(1, 1))
	short.Do("BEGIN", insert(2, 50<<10), "COMMIT")
	g.await("a checkpoint", func() bool { return g.DBs[1].mirror.Summary().SnapshotBytes > 0 })
	long.Do(insert(3, 1), "COMMIT")
	g.restart().Want("SELECT n FROM t", "1", "2", "3")
}

func TestWritesStopBeforeNoServerCouldStart(t *testing.T) {
	g := newGroup(t, 1)
	g.tune = func(c *Config) { c.maxLogBytes = 1 << 20 }
	if _, err := g.begin(1).Try(insert(9, 1<<20)); err == nil {
		t.Fatal("acknowledged beyond the limit")
	}
	g.awaitFailure("no server could start")
	c := g.promote(1)
	c.Try(insert(1, 900<<10)) // the gate may end the session before the answer
	g.awaitCondition(1, "writes stop at")
	g.awaitCondition(1, "sessions are read-only")
	g.await("the end of the session", func() bool { _, err := c.Try("SELECT n FROM t"); return err != nil })
	c = g.connect()
	_, err := c.Try(insert(2, 1))
	wantError(t, err, "55000")
	c.Want("SELECT n FROM t", "1")
}

// A former primary ends its server within a moment of another's first round. A promotion does not rely on that.
//
//test:quick
func TestServerWithOldData(t *testing.T) {
	g := newGroup(t, 3)
	g.begin(1, 2)
	g.Level(1, 2)
	g.DBs[1].stopMaintenance()
	g.promote(2).Do(insert(1, 1))
	g.Level(2, 1)
	g.promote(1).Want("SELECT n FROM t", "1")
}

// Two unscheduled commits can duplicate a key. A server replays such a log, but reads no snapshot of it.
func TestSnapshotThatNoServerReads(t *testing.T) {
	g := newGroup(t, 1)
	g.tune = func(c *Config) { c.CheckpointBytes, c.Unscheduled = 8<<10, true }
	one, other, n := g.begin(1), g.connect(), 0
	g.await("a duplicate key", func() bool {
		n++
		one.Do("ROLLBACK", "BEGIN", insert(n, 1))
		other.Do("ROLLBACK", "BEGIN", insert(n, 1))
		first, second := inBackground(one, "COMMIT"), inBackground(other, "COMMIT")
		return errors.Join(<-first, <-second) == nil
	})
	one.Do(insert(0, 20<<10))
	g.awaitCondition(1, "duplicate key")
	g.restart().Want("SELECT n FROM t WHERE n = 0", "0")
}

// A thread with two connections ends its transaction only after a statement on the other one.
func TestDrainLetsAHeldTransactionThrough(t *testing.T) {
	g := newGroup(t, 1)
	open, other := g.begin(1), g.connect()
	open.Do("BEGIN", "SELECT n FROM t")
	if a, _ := g.DBs[1].ClientActivity(t.Context(), time.Hour); a.Open == 0 || a.Open+a.Recent < 2 {
		t.Errorf("%#v, want an open transaction and another session", a)
	}
	drained := make(chan struct{})
	go func() {
		defer close(drained)
		g.DBs[1].Drain(t.Context())
	}()
	for g.DBs[1].tenure.Load().held.Load() == nil {
		runtime.Gosched()
	}
	other.Do(insert(1, 1))
	open.Do("COMMIT")
	<-drained
	if a, _ := g.DBs[1].ClientActivity(t.Context(), 0); !a.Quiet() {
		t.Errorf("%#v after the drain", a)
	}
	held := inBackground(other, insert(2, 1))
	g.DBs[1].ResumeWrites()
	g.Must(<-held)
}
