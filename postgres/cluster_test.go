package postgres

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/health"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/replica"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// stepTimeout limits each step of a test. A step takes less than a second on an idle machine.
const stepTimeout = 60 * time.Second

// cluster has the servers of three nodes, and does what the nodes would do: it fences,
// promotes and demotes.
type cluster struct {
	ports   sync.Map // of the nodes, for each other
	t       *testing.T
	bin     string
	dir     string
	nodes   []*DB // by ID-1
	addrs   []string
	history protocol.History
	failed  chan error
	// established is the last epoch whose timeline is on a quorum.
	established protocol.Epoch
	guard       *fencing.Guard // of each promotion; may be nil
	copies      int            // that a write needs, if that is more than a majority

	noting     sync.Map                      // see shareNotes
	promotions role.Shared[protocol.History] // history, for other goroutines
}

// newCluster returns a cluster whose nodes are open.
func newCluster(t *testing.T) *cluster {
	c := emptyCluster(t)
	for id := protocol.NodeID(1); id <= 3; id++ {
		c.nodes = append(c.nodes, c.open(id, nil))
	}
	return c
}

func emptyCluster(t *testing.T) *cluster {
	if testing.Short() {
		t.Skip("starts PostgreSQL servers")
	}
	bin, err := FindBin()
	if other := os.Getenv("AIONDB_TEST_PG_BIN"); other != "" {
		bin, err = other, nil
	}
	if errors.Is(err, ErrNotInstalled) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	// Not t.TempDir: its paths are too long for a socket, and only this user can enter them.
	dir, err := os.MkdirTemp("", "pg-")
	if err == nil {
		err = os.Chmod(dir, 0o711)
	}
	if err != nil {
		t.Fatal(err)
	}
	c := &cluster{t: t, bin: bin, dir: dir, failed: make(chan error, 10)}
	t.Cleanup(func() {
		for i, db := range c.nodes {
			if err := db.Close(); err != nil {
				t.Error(err)
			}
			if t.Failed() {
				t.Logf("node %d:\n%s", i+1, process.LogTail(db.server.Path(process.LogFile)))
			}
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	for range 3 {
		c.addrs = append(c.addrs, freeport.Addr(t))
	}
	return c
}

func (c *cluster) quorum() protocol.WriteQuorum {
	q := protocol.NewWriteQuorum([]protocol.NodeID{1, 2, 3}, nil)
	q.Copies = max(q.Copies, c.copies)
	return q
}

// open opens a node. change may change its configuration.
func (c *cluster) open(id protocol.NodeID, change func(*Config)) *DB {
	c.t.Helper()
	cfg := Config{
		NodeID: id, Dir: filepath.Join(c.dir, id.String()), Bin: c.bin, Addr: c.addrs[id-1],
		Password: protocol.NewSecret("it's a secret"), Quorum: c.quorum(),
		Logger: hclog.New(&hclog.LoggerOptions{Name: "node" + id.String(), Output: testLog{c.t}, Level: hclog.Debug}),
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		c.t.Fatal(err)
	}
	c.ports.Store(id, l.Addr().String())
	cfg.Listener, cfg.TrustListener = l, true
	cfg.DialNode = func(ctx context.Context, to protocol.NodeID) (net.Conn, error) {
		address, there := c.ports.Load(to)
		if !there {
			return nil, errors.New("this node has not started yet")
		}
		return new(net.Dialer).DialContext(ctx, "tcp", address.(string))
	}
	if change != nil {
		change(&cfg)
	}
	db, err := Open(c.t.Context(), cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	c.shareNotes(db)
	return db
}

// testLog writes to the log of a test.
type testLog struct{ t *testing.T }

func (l testLog) Write(line []byte) (int, error) {
	l.t.Log(strings.TrimSpace(string(line)))
	return len(line), nil
}

// within returns a context for a step.
func (c *cluster) within() context.Context {
	ctx, cancel := context.WithTimeout(c.t.Context(), stepTimeout)
	c.t.Cleanup(cancel)
	return ctx
}

// until waits for a condition.
func (c *cluster) until(what string, condition func() error) {
	c.t.Helper()
	ctx := c.within()
	for {
		err := condition()
		if err == nil {
			return
		}
		if role.Sleep(ctx, 10*time.Millisecond) != nil {
			c.t.Fatalf("waited too long for %s: %v", what, err)
		}
	}
}

// position waits until a node tells where its WAL ends.
func (c *cluster) position(id protocol.NodeID) (p protocol.Position) {
	c.t.Helper()
	c.until(fmt.Sprintf("the position of node %d", id), func() (err error) {
		ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
		defer cancel()
		p, err = c.nodes[id-1].Position(ctx)
		return err
	})
	return p
}

// elect promotes the voter with the most WAL, and makes the others follow it.
func (c *cluster) elect(epoch protocol.Epoch, voters ...protocol.NodeID) protocol.NodeID {
	c.t.Helper()
	best, acknowledging := c.promote(epoch, voters...)
	for _, id := range voters {
		if id != best {
			c.demote(id, epoch, best)
		}
	}
	select {
	case <-acknowledging:
	case <-c.within().Done():
		c.t.Fatalf("no quorum follows node %d in epoch %d", best, epoch)
	}
	c.established = epoch
	return best
}

// promote fences the voters for a new epoch and promotes the one with the most WAL.
func (c *cluster) promote(epoch protocol.Epoch, voters ...protocol.NodeID) (protocol.NodeID, <-chan struct{}) {
	c.t.Helper()
	best, most := protocol.NoNode, protocol.Position{}
	for _, id := range voters {
		if err := c.nodes[id-1].Fence(c.within(), epoch); err != nil {
			c.t.Fatal(err)
		}
		if p := c.position(id); best == protocol.NoNode || p.Compare(most) > 0 {
			best, most = id, p
		}
	}
	c.history = append(c.history, protocol.Fork{Epoch: epoch, NodeID: best, Parent: most.Timeline, LSN: most.LSN})
	c.promotions.Set(c.history)
	lineage := c.lineage(epoch)
	acknowledging := make(chan struct{})
	c.until(fmt.Sprintf("the promotion of node %d", best), func() error {
		err := c.nodes[best-1].Promote(c.within(), failover.Promotion{
			Epoch: epoch, Lineage: lineage, Quorum: c.quorum(), Guard: c.guard,
			Acknowledging: func() { close(acknowledging) },
			Failed:        func(err error) { c.failed <- err },
		})
		if err != nil && !errors.Is(err, failover.ErrStarting) {
			c.t.Fatalf("promote node %d: %v", best, err)
		}
		return err
	})
	return best, acknowledging
}

// kill ends a node and its server without a warning.
func (c *cluster) kill(id protocol.NodeID) {
	c.t.Helper()
	db := c.nodes[id-1]
	server := process.LockOwner(filepath.Join(db.server.Data(), "postmaster.pid"))
	if err := syscall.Kill(server, syscall.SIGKILL); err != nil {
		c.t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) lineage(epoch protocol.Epoch) protocol.Lineage {
	c.t.Helper()
	l, err := c.history.Lineage(epoch)
	if err != nil {
		c.t.Fatal(err)
	}
	return l
}

// demote makes a node follow the primary of an epoch.
func (c *cluster) demote(id protocol.NodeID, epoch protocol.Epoch, primary protocol.NodeID) {
	c.t.Helper()
	err := c.nodes[id-1].Demote(c.within(), failover.Demotion{
		Epoch: epoch, Primary: primary, Address: c.addrs[primary-1], Lineage: c.lineage(epoch),
		Established: c.established == epoch,
	})
	if err != nil {
		c.t.Fatal(err)
	}
}

// connect opens a session that the guard and the defaults of roles leave alone.
func (c *cluster) connect(ctx context.Context, id protocol.NodeID) (*pgwire.Conn, error) {
	s := c.nodes[id-1].server
	return pgwire.Connect(ctx, s.Dir, s.Port, AdminRole, "postgres", append(s.Programs().SessionSettings(), "search_path",
		"public")...)
}

func (c *cluster) query(id protocol.NodeID, query string) ([][]string, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), stepTimeout)
	defer cancel()
	conn, err := c.connect(ctx, id)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return conn.Query(ctx, query)
}

func (c *cluster) must(id protocol.NodeID, query string) [][]string {
	c.t.Helper()
	rows, err := c.query(id, query)
	if err != nil {
		c.t.Fatalf("node %d: %s: %v", id, query, err)
	}
	return rows
}

// untilRows waits until a replica has replayed a number of rows.
func (c *cluster) untilRows(id protocol.NodeID, want string) {
	c.t.Helper()
	c.until(fmt.Sprintf("%s rows on node %d", want, id), func() error {
		rows, err := c.query(id, "SELECT count(*) FROM t")
		if err == nil && rows[0][0] != want {
			err = fmt.Errorf("%s rows", rows[0][0])
		}
		return err
	})
}

// observe returns what the follower of a node would see now.
func (c *cluster) observe(id protocol.NodeID) replica.Round {
	c.t.Helper()
	db := c.nodes[id-1]
	if err := db.role.Lock(c.within()); err != nil {
		c.t.Fatal(err)
	}
	defer db.role.Unlock()
	r, err := db.follower.Observe()
	if err != nil {
		c.t.Fatal(err)
	}
	return r
}

// others returns the nodes but one.
func others(id protocol.NodeID) (all []protocol.NodeID) {
	for other := protocol.NodeID(1); other <= 3; other++ {
		if other != id {
			all = append(all, other)
		}
	}
	return all
}

// prepareSegments adds WAL files without records, as PostgreSQL does itself when it expects to need
// them soon.
func prepareSegments(t *testing.T, s *process.Server, timeline protocol.Epoch) {
	t.Helper()
	w, err := wal.Open(s.Data())
	if err != nil {
		t.Fatal(err)
	}
	for n := uint64(20); n < 40; n++ { // the order in which a directory is read is not that of the names
		name := w.File(timeline, protocol.LSN(w.SegmentSize*n))
		err := os.WriteFile(name, nil, 0o600)
		if err == nil {
			err = errors.Join(os.Truncate(name, int64(w.SegmentSize)), s.Account().Own(name))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestFailover creates a cluster, replaces its primary by a failover and by a switchover, and
// checks that the former primary loses only what no replica has.
//
//test:quick
func TestFailover(t *testing.T) {
	patience := role.QuorumPatience
	t.Cleanup(func() { role.QuorumPatience = patience }) // after the nodes have been closed
	role.QuorumPatience = stepTimeout
	c := newCluster(t)
	first := c.elect(4, 1, 2, 3) // the epochs 2 and 3 had no primary
	c.must(first, "CREATE TABLE t (id int PRIMARY KEY)")
	c.must(first, "INSERT INTO t SELECT generate_series(1, 1000)")
	for _, id := range others(first) {
		c.untilRows(id, "1000")
		if _, err := c.query(id, "INSERT INTO t VALUES (0)"); !isCode(err, pgwire.ReadOnly) {
			t.Errorf("a write on a replica: %v", err)
		}
	}

	// Without replicas, writes reach only the WAL of the primary.
	for _, id := range others(first) {
		if err := c.nodes[id-1].Fence(c.within(), 7); err != nil {
			t.Fatal(err)
		}
	}
	c.must(first, "SET synchronous_commit = local; INSERT INTO t SELECT generate_series(2001, 2500)")
	second := c.elect(7, others(first)...)
	c.must(second, "INSERT INTO t VALUES (1001)")
	if err := c.nodes[first-1].Fence(c.within(), 7); err != nil {
		t.Fatal(err)
	}
	if _, err := c.query(first, "SELECT 1"); err == nil {
		t.Error("the former primary still answers after the fence")
	}
	c.demote(first, 7, second)
	c.untilRows(first, "1001")
	c.until("the former primary counts again", func() error {
		rows, err := c.query(first, "SELECT status FROM pg_stat_wal_receiver")
		if err == nil && (len(rows) == 0 || !c.nodes[first-1].relay.Follows(7, stream.Peer{Node: second,
			Address: c.addrs[second-1]}, true)) {
			err = errors.New("not yet")
		}
		return err
	})

	// The primary stops, and the node that was primary first continues without a rewind.
	old := c.nodes[second-1]
	prepareSegments(t, old.server, 7)
	c.stopWritesFor(second, first)
	end := c.position(second)
	c.until("all WAL on the next primary", func() error {
		if p := c.position(first); p != end {
			return fmt.Errorf("it is at %v, the primary at %v", p, end)
		}
		return nil
	})
	third := c.elect(8, first, second)
	c.must(third, "INSERT INTO t VALUES (1002)")
	for _, id := range others(third) {
		c.demote(id, 8, third)
		c.untilRows(id, "1002")
	}
	select {
	case err := <-c.failed:
		t.Errorf("a primary reported a failure: %v", err)
	default:
	}
	c.dieDuringRewind(9, third)
}

// dieDuringRewind lets the next primary die while pg_rewind changes the data of the former one.
// The former primary has no data then, but it must have a vote: the third node cannot win without
// it. Before a quorum has the new timeline, the former primary must keep its data.
func (c *cluster) dieDuringRewind(epoch protocol.Epoch, former protocol.NodeID) {
	c.t.Helper()
	rest, db := others(former), c.nodes[former-1]
	for _, id := range rest {
		if err := c.nodes[id-1].Fence(c.within(), epoch); err != nil {
			c.t.Fatal(err)
		}
	}
	c.must(former, "SET synchronous_commit = local; INSERT INTO t SELECT generate_series(3001, 3500)")
	next, acknowledging := c.promote(epoch, rest...)
	if err := db.Fence(c.within(), epoch); err != nil {
		c.t.Fatal(err)
	}
	c.demote(former, epoch, next)
	c.until("the former primary keeps its data", func() error {
		if r := c.observe(former); !r.Diverged || !r.Asking || decide.Replica(r.ReplicaState) != decide.Await {
			return fmt.Errorf("it does not: %+v", r.ReplicaState)
		}
		return nil
	})
	if p := c.position(former); p.Timeline != epoch-1 {
		c.t.Errorf("the former primary has the position %v", p)
	}
	for _, id := range rest {
		if id != next {
			c.demote(id, epoch, next)
		}
	}
	select {
	case <-acknowledging:
	case <-c.within().Done():
		c.t.Fatalf("no quorum follows node %d in epoch %d", next, epoch)
	}
	c.established = epoch
	c.demote(former, epoch, next)
	c.until("the rewind", func() error {
		if !db.store.Look().Spare() && !db.relay.Follows(epoch, stream.Peer{Node: next, Address: c.addrs[next-1]}, true) {
			return errors.New("it has not begun")
		}
		return nil
	})
	c.kill(next)
	last, _ := c.promote(epoch+1, others(next)...)
	for _, id := range others(next) {
		if id != last {
			c.demote(id, epoch+1, last)
		}
	}
	// If pg_rewind has not got to change anything, the node waits again for a quorum without it.
	db.role.Update(func(cur *role.Standing) { cur.Target.Since = time.Now().Add(-role.QuorumPatience) })
	c.must(last, "INSERT INTO t VALUES (4001)")
	c.untilRows(former, "1003")
}

// TestArchive checks that the archive has the histories of all epochs without a gap, so that a server
// finds the latest one there.
func TestArchive(t *testing.T) {
	c := newCluster(t)
	first := c.elect(2, 1, 2, 3)
	archive := filepath.Join(c.dir, "archive")
	if err := c.nodes[0].server.Account().MakeDir(archive); err != nil {
		t.Fatal(err)
	}
	c.must(first, "CREATE TABLE t (id int PRIMARY KEY)")
	for id := protocol.NodeID(1); id <= 3; id++ {
		c.untilRows(id, "0")
		c.must(id, "ALTER SYSTEM SET archive_mode = on")
		c.must(id, fmt.Sprintf("ALTER SYSTEM SET archive_command = 'test ! -f %[1]s/%%f && cp %%p %[1]s/%%f'", archive))
	}
	for id := protocol.NodeID(1); id <= 3; id++ { // the mode needs a restart
		if err := c.nodes[id-1].Close(); err != nil {
			t.Fatal(err)
		}
		c.nodes[id-1] = c.open(id, nil)
	}
	for epoch := range protocol.Epoch(2) {
		for id := protocol.NodeID(1); id <= 3; id++ {
			c.untilRows(id, fmt.Sprint(epoch))
		}
		first = c.elect(5+3*epoch, 1, 2, 3)
		c.must(first, "INSERT INTO t VALUES ("+fmt.Sprint(epoch)+")")
	}
	c.until("the histories in the archive", func() error {
		// A complete segment wakes the archiver, which otherwise looks once a minute.
		c.must(first, "SELECT pg_logical_emit_message(true, '', ''); SELECT pg_switch_wal()")
		for epoch := 3; epoch <= 8; epoch++ {
			if _, err := os.Stat(filepath.Join(archive, fmt.Sprintf("%08X.history", epoch))); err != nil {
				return err
			}
		}
		return nil
	})
}

// oldServer makes a server as distributions do, with its configuration in another directory, and some
// rows in the table t. The server runs.
func (c *cluster) oldServer() (dir string, s *process.Home) {
	c.t.Helper()
	s, err := newHome(Config{Dir: c.dir, Bin: c.bin})
	check(c.t, err)
	owner := s.Account()
	dir = filepath.Join(c.dir, "old")
	run := func(name string, args ...string) {
		c.t.Helper()
		if _, err := s.Programs().Run(c.within(), name, args...); err != nil {
			c.t.Fatal(err)
		}
	}
	etc := filepath.Join(c.dir, "etc")
	for _, d := range []string{dir, etc, filepath.Join(etc, "conf.d")} {
		if err := owner.MakeDir(d); err != nil {
			c.t.Fatal(err)
		}
	}
	run("initdb", "-D", dir, "-U", AdminRole, "--auth=trust", "--no-sync")
	for from, to := range map[string]string{"pg_hba.conf": "hba.conf", "pg_ident.conf": "ident.conf",
		"postgresql.conf": "postgresql.conf"} {
		if err := os.Rename(filepath.Join(dir, from), filepath.Join(etc, to)); err != nil {
			c.t.Fatal(err)
		}
	}
	config, err := os.OpenFile(filepath.Join(etc, "postgresql.conf"), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		c.t.Fatal(err)
	}
	fmt.Fprintf(config, "data_directory = '%s'\nhba_file = '%s/hba.conf'\nident_file='%[2]s/ident.conf'\n"+
		"port = 1 # another one\nlisten_addresses = ''\nunix_socket_directories = '%[2]s'\ninclude_dir 'conf.d'\n", dir, etc)
	if err := config.Close(); err != nil {
		c.t.Fatal(err)
	}
	if err := owner.WriteFile(filepath.Join(etc, "conf.d", "work.conf"), []byte("work_mem = 5MB\n")); err != nil {
		c.t.Fatal(err)
	}
	run("pg_ctl", "-D", dir, "-w", "-o", "-c config_file="+filepath.Join(etc, "postgresql.conf"), "-l",
		filepath.Join(etc, "log"), "start")
	run("psql", "-h", etc, "-p", "1", "-U", AdminRole, "-d", "postgres", "-c",
		"CREATE TABLE t AS SELECT generate_series(1, 1000) AS id")
	return dir, s
}

// TestAdopt checks that a server that ran alone becomes the first primary of a cluster, with its data
// and its configuration.
func TestAdopt(t *testing.T) {
	c := emptyCluster(t)
	old, s := c.oldServer()
	adopting := func(cfg *Config) { cfg.Adopt = old }
	refused := Config{NodeID: 2, Dir: filepath.Join(c.dir, "2"), Bin: c.bin, Addr: c.addrs[1], Adopt: old,
		Password: protocol.NewSecret("x"), Quorum: c.quorum()}
	if _, err := Open(t.Context(), refused); err == nil || !strings.Contains(err.Error(), "shut it down") {
		t.Fatalf("adopting the data of a running server: %v", err)
	}
	if err := os.Remove(filepath.Join(refused.Dir, process.PassFile)); err != nil { // the next one has another password
		t.Fatal(err)
	}
	etc, standby := filepath.Join(c.dir, "etc"), filepath.Join(c.dir, "standby")
	if err := s.Account().MakeDir(standby); err != nil {
		t.Fatal(err)
	}
	for _, command := range [][]string{
		{"psql", "-h", etc, "-p", "1", "-U", AdminRole, "-d", "postgres", "-c",
			"SELECT pg_create_physical_replication_slot('forgotten', true)"},
		{"pg_basebackup", "-h", etc, "-p", "1", "-U", AdminRole, "-D", standby, "-R", "-c", "fast"},
		{"pg_ctl", "-D", standby, "-w", "-l", filepath.Join(etc, "log2"), "-o", "-c config_file=" + etc +
			"/postgresql.conf -c data_directory=" + standby + " -c port=2", "start"},
		{"pg_ctl", "-D", old, "-w", "stop"},
		{"pg_ctl", "-D", standby, "-w", "stop"},
	} {
		if _, err := s.Programs().Run(c.within(), command[0], command[1:]...); err != nil {
			t.Fatal(err)
		}
	}
	c.nodes = append(c.nodes, c.open(1, func(cfg *Config) { cfg.Adopt = standby }), c.open(2, adopting), c.open(3, nil))
	if p := c.position(1); p.LSN == 0 {
		t.Error("node 1 has not adopted the data of the standby")
	}
	if first := c.elect(4, 1, 2, 3); first != 2 {
		t.Fatalf("node %d is primary, and node 2 has the data", first)
	}
	c.must(2, "INSERT INTO t VALUES (1001)")
	for _, id := range others(2) {
		c.untilRows(id, "1001")
	}
	if rows := c.must(2, "SELECT current_setting('work_mem'), count(*) FROM pg_replication_slots "+
		"WHERE slot_name = 'forgotten'"); rows[0][0] != "5MB" || rows[0][1] != "0" {
		t.Errorf("work_mem and number of slots: %v", rows)
	}
	next := c.elect(5, 1, 3)
	if err := c.nodes[1].Close(); err != nil {
		t.Fatal(err)
	}
	// A node that was killed can start before its last server has ended.
	if err := c.nodes[1].follower.Starter.Start(t.Context(), process.Launch{Quorum: c.quorum()}); err != nil {
		t.Fatal(err)
	}
	c.until("the server listens", func() error {
		conn, err := net.Dial("tcp", c.addrs[1])
		if err != nil {
			return err
		}
		return conn.Close()
	})
	c.nodes[1] = c.open(2, adopting) // the setting may stay
	c.demote(2, 5, next)
	c.must(next, "INSERT INTO t VALUES (1002)")
	c.untilRows(2, "1002")
}

func isCode(err error, code string) bool {
	var reported *pgwire.Error
	return errors.As(err, &reported) && reported.Code == code
}

// TestServerDies checks that the death of a primary is reported, that the end of its WAL can be
// read, and that the server comes back as a replica with everything it had.
func TestServerDies(t *testing.T) {
	c := newCluster(t)
	first := c.elect(2, 1, 2, 3)
	c.must(first, "CREATE TABLE t (id int PRIMARY KEY)")
	c.must(first, "SELECT pg_switch_wal()") // the end is not in the file of the last checkpoint
	c.must(first, "INSERT INTO t SELECT generate_series(1, 1000)")
	db := c.nodes[first-1]
	before := c.position(first)
	server := process.LockOwner(filepath.Join(db.server.Data(), "postmaster.pid"))
	if err := syscall.Kill(server, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	select {
	case <-c.failed:
	case <-c.within().Done():
		t.Fatal("the death of the server is not reported")
	}
	if end, err := End(c.within(), db.server.Dir); err != nil || end.Timeline != 2 || end.LSN < before.LSN {
		t.Errorf("the WAL ends at %v, %v; want %v or later", end, err, before)
	}
	second := c.elect(3, others(first)...)
	c.must(second, "INSERT INTO t VALUES (1001)")
	c.demote(first, 3, second)
	c.untilRows(first, "1001")
	if err := db.Fence(c.within(), math.MaxUint32); err != nil {
		t.Fatal(err)
	}
}

// A switchover that fails shuts the server down for a moment, perhaps before a quorum has its timeline.
// That must still be reported later, because the cluster changes no members before.
func TestTimelineIsConfirmedAfterARestart(t *testing.T) {
	c := newCluster(t)
	first, acknowledging := c.promote(2, 1, 2, 3)
	if err := c.nodes[first-1].StopWrites(c.within()); err != nil {
		t.Fatal(err)
	}
	c.nodes[first-1].ResumeWrites()
	for _, id := range others(first) {
		c.demote(id, 2, first)
	}
	select {
	case <-acknowledging:
	case <-c.within().Done():
		t.Error("a quorum has the timeline, and the primary does not say so")
	}
}

// Replicas restart for a new write quorum before they could become primary. A primary counts by the one
// of its promotion, whatever was prepared.
func TestNewWriteQuorum(t *testing.T) {
	c := newCluster(t)
	first := c.elect(2, 1, 2, 3)
	prepared := protocol.NewWriteQuorum([]protocol.NodeID{1, 2, 3, 4}, nil)
	counts := func(id protocol.NodeID, q protocol.WriteQuorum) error {
		rows, err := c.query(id, "SHOW synchronous_standby_names")
		if err == nil && rows[0][0] != c.nodes[id-1].server.Names().Synchronous(q) {
			err = fmt.Errorf("node %d counts by %s", id, rows[0][0])
		}
		return err
	}
	for _, id := range others(first) {
		db := c.nodes[id-1]
		c.demote(id, 2, first) // a quorum has the timeline now
		changed := time.Now()
		db.PrepareQuorum(prepared)
		if c.observe(id).RenewDue && time.Since(changed) < replica.RenewAfter {
			t.Errorf("node %d does not wait for its turn", id)
		}
		db.role.Update(func(cur *role.Standing) { cur.Outdated = cur.Outdated.Add(-time.Hour) })
		db.role.Wake.Ring()
		c.until("the replica to restart", func() error { return counts(id, prepared) })
	}
	c.must(first, "CREATE TABLE t (id int PRIMARY KEY)") // replicas confirm writes again
	second := c.elect(3, others(first)...)
	if err := counts(second, c.quorum()); err != nil {
		t.Error(err)
	}
}

// Queries on replicas can hold up the replay of WAL, here for ever: by a lock, or because they see rows
// that the primary has removed. A replica ends them when it is promoted or has to follow a new primary.
func TestQueriesHoldUpReplay(t *testing.T) {
	c := newCluster(t)
	first := c.elect(2, 1, 2, 3)
	c.must(first, "CREATE TABLE t AS SELECT generate_series(1, 10) AS id")
	c.must(first, "CREATE TABLE dropped AS SELECT * FROM t")
	replicas := others(first)
	for i, begin := range []string{
		"BEGIN; SELECT * FROM dropped",
		"BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT * FROM t",
	} {
		id := replicas[i]
		c.untilRows(id, "10")
		c.must(id, "ALTER SYSTEM SET max_standby_streaming_delay = -1")
		c.must(id, "SELECT pg_reload_conf()")
		conn, err := c.connect(c.within(), id)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		c.until("the query has its tables", func() error {
			_, err := conn.Query(c.within(), begin)
			if err != nil {
				_, _ = conn.Query(c.within(), "ROLLBACK")
			}
			return err
		})
	}
	c.must(first, "DROP TABLE dropped")
	c.must(first, "DELETE FROM t WHERE id > 5")
	for _, id := range replicas {
		c.until("the replay waits", func() error {
			c.must(first, "VACUUM t") // it leaves the rows while a query of the node has an older snapshot
			if rows := c.must(id, "SELECT "+health.ReplayWaits); rows[0][0] != "t" {
				return errors.New("it does not")
			}
			return nil
		})
	}
	second := c.elect(3, replicas...)
	c.must(second, "INSERT INTO t VALUES (11)")
	for _, id := range replicas {
		c.untilRows(id, "6")
	}
}

// A replica stops its replay, and cannot be promoted, if the primary has higher limits.
func TestHigherLimits(t *testing.T) {
	c := newCluster(t)
	first := c.elect(2, 1, 2, 3)
	c.must(first, "CREATE TABLE t AS SELECT 1 AS id")
	replicas := others(first)
	for _, id := range replicas {
		c.untilRows(id, "1")
	}
	c.must(first, "ALTER SYSTEM SET max_connections = 123")
	if err := c.nodes[first-1].StopWrites(c.within()); err != nil {
		t.Fatal(err)
	}
	c.nodes[first-1].ResumeWrites() // that restarts the server
	c.until("a write", func() error {
		_, err := c.query(first, "INSERT INTO t VALUES (2)")
		return err
	})
	for _, id := range replicas {
		c.until("the replay stops", func() error {
			if rows := c.must(id, "SELECT pg_get_wal_replay_pause_state()"); rows[0][0] != "paused" {
				return errors.New(rows[0][0])
			}
			return nil
		})
	}
	for _, id := range replicas { // they notice that, and wait for their turn to restart
		c.demote(id, 2, first) // a quorum has the timeline now
		c.observe(id)
	}
	second := c.elect(3, replicas...)
	if rows := c.must(second, "SHOW max_connections"); rows[0][0] != "123" {
		t.Errorf("the new primary has max_connections = %s", rows[0][0])
	}
	third := others(first)[0] + others(first)[1] - second
	c.until("the other replica restarts in its turn", func() error {
		db := c.nodes[third-1]
		c.demote(third, 3, second) // a quorum has the timeline now
		db.role.Lock(c.within())
		db.follower.LimitedSince = time.Now().Add(-time.Hour)
		db.role.Unlock()
		db.role.Wake.Ring()
		rows, err := c.query(third, "SELECT count(*) FROM t")
		if err == nil && rows[0][0] != "2" {
			err = errors.New("it has not replayed everything")
		}
		return err
	})
	if err := c.nodes[third-1].Close(); err != nil {
		t.Fatal(err)
	}
	c.nodes[third-1] = c.open(third, nil) // its configuration is still lower
	c.demote(third, 3, second)
	c.must(second, "INSERT INTO t VALUES (3)")
	c.untilRows(third, "3")
}

// A node can create a database and lose its leadership before the promotion, and so can the next
// one. No client has seen either, so both nodes count as empty.
func TestTwoNewDatabases(t *testing.T) {
	c := newCluster(t)
	for _, id := range []protocol.NodeID{1, 2} {
		db := c.nodes[id-1]
		if err := db.role.Lock(c.within()); err != nil {
			t.Fatal(err)
		}
		err := db.store.Create(c.within())
		db.role.Unlock()
		if err != nil {
			t.Fatal(err)
		}
	}
	if a, b := c.position(1), c.position(2); a.LSN != 0 || b.LSN != 0 || c.nodes[0].Contents().ID != "" {
		t.Fatalf("two new databases end at %v and %v", a, b)
	}
	first := c.elect(4, 2, 3)
	c.must(first, "CREATE TABLE t (id int PRIMARY KEY)")
	c.must(first, "INSERT INTO t VALUES (1)")
	c.demote(1, 4, first)
	c.untilRows(1, "1")
}
