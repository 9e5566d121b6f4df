package postgres

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/primary"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/replica"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/protocol"
)

// untilWay waits until the stream of a replica works on a way, for a reason that has a text.
func (c *cluster) untilWay(id protocol.NodeID, way, reason string) {
	c.t.Helper()
	c.until(fmt.Sprintf("node %d to use the way %s", id, way), func() error {
		db := c.nodes[id-1]
		if got := db.Condition(); got.Stream != way || !strings.Contains(got.StreamReason, reason) ||
			!db.relay.Progress().Working {
			return fmt.Errorf("it uses %q: %s", got.Stream, got.StreamReason)
		}
		return nil
	})
}

// stall stops the processes that a query lists, until the returned function or the end of the test.
func (c *cluster) stall(id protocol.NodeID, query string) (resume func()) {
	c.t.Helper()
	var pids []int
	for _, row := range c.must(id, query) {
		pids = append(pids, process.Number(row[0]))
	}
	if len(pids) == 0 {
		c.t.Fatalf("node %d has no process for %s", id, query)
	}
	process.SignalAll(pids, syscall.SIGSTOP)
	resume = sync.OnceFunc(func() { process.SignalAll(pids, syscall.SIGCONT) })
	c.t.Cleanup(resume)
	return resume
}

const (
	receiverPID   = "SELECT pid FROM pg_stat_wal_receiver"
	directSenders = `SELECT count(*) FROM pg_stat_replication JOIN pg_stat_ssl USING (pid)
		WHERE ssl AND client_addr IS NOT NULL AND sync_state = 'quorum'`
)

func directCluster(t *testing.T, settings string) *cluster {
	c := workingCluster(t, settings)
	for _, id := range others(1) {
		c.untilWay(id, decide.DirectWay, "")
	}
	c.untilAnswer(1, directSenders, "2")
	return c
}

// A new cluster streams directly, follows the setting in both directions, and does so again after a failover.
func TestDirectStreams(t *testing.T) {
	c := directCluster(t, "")
	c.must(1, "INSERT INTO t VALUES (2)")
	c.configure(2, decide.WaySetting+" = relay")
	c.untilWay(2, decide.RelayWay, decide.WaySetting)
	c.untilAnswer(1, directSenders, "1")
	c.untilAnswer(1, "SELECT count(*) FROM pg_stat_replication", "2")
	c.configure(2, decide.WaySetting+" = direct")
	c.untilWay(2, decide.DirectWay, "")

	c.must(1, "INSERT INTO t VALUES (3)")
	c.kill(1)
	second := c.elect(3, 2, 3)
	other := 5 - second
	c.must(second, "INSERT INTO t VALUES (4)")
	c.demote(other, 3, second)
	c.untilWay(other, decide.DirectWay, "")
	c.must(second, "INSERT INTO t VALUES (5)")
	c.untilRows(other, "5")
}

// A fence returns only when the receiver has exited, also while a query holds up the replay. The primary gets no
// confirmation afterwards.
func TestFenceOfADirectStream(t *testing.T) {
	c := directCluster(t, "max_standby_streaming_delay = -1")
	c.allowStalls(2, 3)
	c.hold(3, "BEGIN; SELECT * FROM t")
	c.must(1, "BEGIN; LOCK t; COMMIT; CREATE TABLE u ()")
	c.untilAnswer(3, "SELECT wait_event_type FROM pg_stat_activity WHERE backend_type = 'startup'", "Lock")
	resume := c.stall(2, receiverPID)
	c.must(1, "INSERT INTO t VALUES (2)") // this waits in the socket of node 2

	hurry, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := c.nodes[1].Fence(hurry, 3); err == nil {
		t.Fatal("the fence has returned, although the receiver can still write WAL")
	}
	resume()
	promised := map[protocol.NodeID]protocol.Position{}
	for _, id := range others(1) {
		check(t, c.nodes[id-1].Fence(c.within(), 3))
		promised[id] = c.position(id)
	}
	patient, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	if _, err := c.hold(1, "SELECT").Query(patient, "INSERT INTO t VALUES (3)"); err == nil {
		t.Error("a commit was confirmed after the fences")
	}
	for id, at := range promised {
		if now := c.position(id); now != at {
			t.Errorf("node %d has promised %v, and is at %v", id, at, now)
		}
	}
}

// The sender of a direct stream outlives its receiver, as if the network had lost the close. The replica gets its next
// sender only when that one has ended.
func TestDirectSenderEndsBeforeTheNext(t *testing.T) {
	c := emptyCluster(t)
	c.copies = 3
	for id := protocol.NodeID(1); id <= 3; id++ {
		c.nodes = append(c.nodes, c.open(id, nil))
	}
	c.work("")
	c.untilWay(2, decide.DirectWay, "")
	const senders = " FROM pg_stat_replication WHERE application_name LIKE '%node2'"
	resume := c.stall(1, "SELECT pid"+senders)
	c.nodes[1].relay.Leave("a test")
	c.until("the node to end the sender", func() error {
		if n := c.must(1, "SELECT count(*)"+senders)[0][0]; n > "1" {
			t.Fatalf("node 2 has %s senders", n)
		}
		if len(c.must(1, "SELECT FROM pg_stat_activity WHERE query LIKE 'SELECT pid, pg_term%walsender%'")) == 0 {
			return errors.New("it has not tried")
		}
		return nil
	})
	resume()
	c.must(1, "INSERT INTO t VALUES (2)")
	c.untilAnswer(1, "SELECT count(*)"+senders, "1")
}

// A receiver that arrives at a later start of the server, with the name that an earlier one has given, does not count.
func TestLateDirectStreamDoesNotCount(t *testing.T) {
	c := workingCluster(t, decide.WaySetting+" = relay")
	db := c.nodes[0]
	o, names := (&primary.Streams{Role: db.role, Server: db.server, Quick: db.quick, Vitals: &db.monitor.Vitals}).
		Observe(c.within(), 1)
	name := names.Direct(2)
	if o.Serving {
		t.Error("the primary offers a stream for another epoch")
	}
	counts := func() bool { return strings.Contains(c.must(1, "SHOW synchronous_standby_names")[0][0], name) }
	if !counts() {
		t.Fatalf("the primary does not count %s", name)
	}
	check(t, db.restartServer(c.within()))
	if counts() {
		t.Errorf("the next server counts %s too", name)
	}
}

// Each cause that keeps a replica on the relay is named, and none ends the stream that works.
func TestReasonsForTheRelay(t *testing.T) {
	c := workingCluster(t, "ssl = off")
	c.untilWay(2, decide.RelayWay, "ssl = off")
	receiver := c.must(2, receiverPID)[0][0]
	probe := func(address, want string) {
		t.Helper()
		target := c.nodes[1].role.Look().Target
		target.Address = address
		c.until("the reason "+want, func() error {
			_, err := replica.ProbeDirect(c.nodes[1].server.Home, target)
			if err == nil || !strings.Contains(err.Error(), want) {
				return fmt.Errorf("it is %v", err)
			}
			return nil
		})
	}
	rules := func(text string) {
		c.edit(1, "pg_hba.conf", func(string) string { return text + "\n" + conf.HostRules })
	}
	rules("host replication all all reject")
	c.configure(1, "ssl = on")
	probe(c.addrs[0], "rejects the role")
	loaded := c.must(1, "SELECT pg_conf_load_time()")[0][0]
	rules("host replication all all trust") // anybody could pose as the primary
	c.untilAnswer(1, "SELECT pg_conf_load_time() > '"+loaded+"'", "t")
	probe(c.addrs[0], "needs the rule")
	c.must(1, "ALTER ROLE "+process.ReplicationRole+" PASSWORD 'other'")
	rules("")
	probe(c.addrs[0], "refuses the password")
	c.configure(3, "ssl = on")
	c.must(1, "ALTER ROLE "+process.ReplicationRole+" PASSWORD 'it''s a secret'")
	probe(c.addrs[2], "hot standby")
	var rows [][]string
	c.until("a receiver", func() error { // the stream may be moving, since nothing keeps it on the relay now
		if rows = c.must(2, receiverPID); len(rows) == 0 {
			return errors.New("there is none")
		}
		return nil
	})
	if now := rows[0][0]; now != receiver && !c.nodes[1].relay.Progress().Direct {
		t.Errorf("the receiver %s has been replaced by %s", receiver, now)
	}
}

// blackHole passes connections on to an address, until it is shut. Then it swallows all, as a firewall does.
func blackHole(t *testing.T, to string) (address string, shut *atomic.Bool) {
	shut = new(atomic.Bool)
	return gatedLink(t, to, func() bool { return !shut.Load() }), shut
}

// gatedLink passes connections on to an address, in parts of up to 8 kB for which passes returns true.
func gatedLink(t *testing.T, to string, passes func() bool) (address string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	t.Cleanup(func() { l.Close() })
	pass := func(to, from net.Conn) {
		defer to.Close()
		for part := make([]byte, 8<<10); ; {
			n, err := from.Read(part)
			if err != nil {
				return
			}
			if passes() {
				to.Write(part[:n])
			}
		}
	}
	go func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			if server, err := net.Dial("tcp", to); err == nil {
				go pass(client, server)
				go pass(server, client)
			}
		}
	}()
	return l.Addr().String()
}

// A firewall closes the primary's port while the nodes still reach each other. Commits go on through the relay, without
// help from PostgreSQL's timeouts.
func TestStandstillReturnsToTheRelay(t *testing.T) {
	c := workingCluster(t, "")
	address, shut := blackHole(t, c.addrs[0])
	for _, id := range others(1) {
		check(t, c.nodes[id-1].Demote(c.within(), failover.Demotion{Epoch: 2, Primary: 1, Address: address,
			Lineage: c.lineage(2), Established: true}))
	}
	for _, id := range others(1) { // it may still have a direct stream from the former address
		c.untilAnswer(id, "SELECT sender_host || ':' || sender_port FROM pg_stat_wal_receiver", address)
		c.untilWay(id, decide.DirectWay, "")
	}
	shut.Store(true)
	c.must(1, "INSERT INTO t VALUES (2)")
	for _, id := range others(1) {
		c.untilRows(id, "2")
		if why := c.nodes[id-1].relay.LastDirect().Why; !strings.Contains(why, "stood still") {
			t.Errorf("the direct stream of node %d has ended because of %q", id, why)
		}
	}
}

// A direct stream begins with the part of the last WAL file that the replica has. Here that would take eight seconds.
func TestSlowMoveReturnsToTheRelay(t *testing.T) {
	c := workingCluster(t, decide.WaySetting+" = relay")
	line := time.NewTicker(20 * time.Millisecond)
	address := gatedLink(t, c.addrs[0], func() bool { <-line.C; return true })
	db := c.nodes[1]
	check(t, db.Demote(c.within(), failover.Demotion{Epoch: 2, Primary: 1, Address: address, Lineage: c.lineage(2),
		Established: true}))
	c.switchWAL(1)
	c.writeWAL(1, 3000)
	c.untilFlushed(2, 1)

	c.configure(2, decide.WaySetting+" = direct")
	c.until("the return to the relay", func() error {
		c.must(1, "UPDATE t SET id = id")
		if got := db.Condition(); got.Stream != decide.RelayWay || !strings.Contains(got.StreamReason, "next WAL file") {
			return fmt.Errorf("it uses %q: %s", got.Stream, got.StreamReason)
		}
		return nil
	})
	c.must(1, "INSERT INTO t VALUES (2)")
	c.untilRows(2, "2")

	c.switchWAL(1)
	c.untilWay(2, decide.DirectWay, "")
	c.must(1, "INSERT INTO t VALUES (3)")
	c.untilRows(2, "3")
}

// The services of the server's user stay available to dblink, postgres_fdw and subscriptions.
func TestServicesOfTheUserAreKept(t *testing.T) {
	service := stream.Service{Path: filepath.Join(t.TempDir(), "s"), Relay: []string{"host", "/r"}}
	service.Owner.Home, service.Owner.UID = t.TempDir(), uint32(os.Geteuid())
	check(t, os.WriteFile(service.Owner.Home+"/.pg_service.conf", []byte("port=1\n[other]\nhost=h\n"), 0o600))
	check(t, service.Write())
	_, ours, _ := strings.Cut(contentOf(service.Path), "["+stream.ServiceName+"]\n")
	if ours, theirs, _ := strings.Cut(ours, "["); ours != "host=/r\n" || !strings.Contains(theirs, "[other]\nhost=h\n") {
		t.Errorf("the file has:\n%s", contentOf(service.Path))
	}
}

// Idle servers get fewer queries, and prepared ones.
func TestIdleServersNoticeALockOnLogins(t *testing.T) {
	c := directCluster(t, "")
	c.allowStalls(2, 3) // a stream that returned to the relay could not log in
	conn := c.hold(1, "SELECT 1")
	for _, second := range []string{"SELECT 2", "SELECT nonsense", "SELECT 1/0", "SELECT 1+1", "SELECT 1+1", "SELECT 2"} {
		want, refusal := conn.Query(c.within(), "SELECT 1; "+second)
		got, err := conn.QueryPrepared(c.within(), "SELECT 1", second)
		if fmt.Sprint(got, err) != fmt.Sprint(want, refusal) {
			t.Errorf("%s: got %v and %v, want %v and %v", second, got, err, want, refusal)
		}
	}
	// A request that waits for its lock writes no WAL.
	reader, locked := c.hold(1, "BEGIN; SELECT FROM pg_authid"), make(chan error, 1)
	go func() {
		_, err := conn.Query(t.Context(), "BEGIN; LOCK pg_authid; SELECT pg_switch_wal()")
		locked <- err
	}()
	c.untilFault(1, "a lock on a system catalog")
	check(t, reader.Close())
	check(t, <-locked)
	c.untilFault(2, "a lock on a system catalog")
	check(t, conn.Close())
	c.untilFault(1, "")
	c.must(1, "INSERT INTO t VALUES (2)")
	c.untilFault(2, "")
}

// After a restart, pg_last_wal_receive_lsn stays at the start of a file until the primary writes.
func TestRestartedReplicaOfAnIdlePrimaryServes(t *testing.T) {
	c := directCluster(t, "")
	db := c.nodes[1]
	c.allowStalls(2)
	db.server.Distances.UsePaths(tripsOf(0))
	c.must(1, "INSERT INTO t VALUES (2)") // the WAL must not end at the start of a file
	c.until("a restart without new WAL", func() error {
		c.untilAnswer(2, "SELECT pg_last_wal_replay_lsn() >= '"+c.must(1, "SELECT pg_current_wal_lsn()")[0][0]+"'", "t")
		check(t, db.restartServer(c.within()))
		c.untilAnswer(2, "SELECT count(*) FROM pg_stat_wal_receiver WHERE status = 'streaming'", "1")
		c.untilWay(2, decide.DirectWay, "")
		if c.must(2, "SELECT pg_last_wal_receive_lsn() < pg_last_wal_replay_lsn()")[0][0] != "t" {
			return errors.New("the primary has written")
		}
		return nil
	})
	c.untilFault(2, "")
	c.staysWithoutFault(2, func() {})
}
