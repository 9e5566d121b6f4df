package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/protocol"
)

var proxyReads = flag.Int("proxy-reads", 500, "the reads of TestProxyReadsYourWrites")

// readClients is the number of clients of a readLoad.
const readClients = 4

// readProxy is a proxy with both addresses. It was given the API of one node.
type readProxy struct {
	*proxied
	write, read string
}

func (p *proxied) startReadProxy(flags ...string) readProxy {
	read := freeport.Addr(p.t)
	flags = append(flags, "--read-listen", read, "--api", p.Node(1).APIAddr)
	return readProxy{p, startProxy(p.t, p.Cluster, flags...), read}
}

func (p *proxied) login(address string) *pgx.Conn {
	p.t.Helper()
	conn, err := pgx.Connect(within(p.t, time.Minute), "postgres://app:secret@"+address+"/app")
	p.must(err)
	p.t.Cleanup(func() { conn.PgConn().Conn().Close() })
	return conn
}

// replicas returns the nodes that are not primary, when all follow it.
func (p *proxied) replicas() (ids []protocol.NodeID) {
	primary := p.whole()
	for _, n := range p.Nodes() {
		if n.ID != primary {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// readLoad has clients that write a counter through one address, and then read it through the other.
type readLoad struct {
	reads  [readClients]atomic.Int64
	misses atomic.Int64
	stop   func() // it fails the test if a client has got an error
}

// startLoad lets each client pause after each read.
func (p readProxy) startLoad(pause time.Duration) *readLoad {
	l := new(readLoad)
	ctx, stop := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	l.stop = func() { stop(); clients.Wait() }
	defer p.t.Cleanup(l.stop) // it runs before the connections are closed
	for i := range readClients {
		writer, reader, name := p.login(p.write), p.login(p.read), fmt.Sprint(p.read, i)
		_, err := writer.Exec(p.t.Context(), "insert into counters values ($1, 0)", name)
		p.must(err)
		round := func(ctx context.Context, n int) error {
			if _, err := writer.Exec(ctx, "update counters set n = $2 where client = $1", name, n); err != nil {
				return fmt.Errorf("write: %w", err)
			}
			var seen int
			read := func(pgx.Tx) error {
				return reader.QueryRow(ctx, "select coalesce(max(n), 0) from counters where client = $1", name).Scan(&seen)
			}
			var err error
			if n%4 == 0 {
				err = pgx.BeginTxFunc(ctx, reader, pgx.TxOptions{IsoLevel: pgx.RepeatableRead}, read)
			} else {
				err = read(nil)
			}
			if err == nil && seen != n {
				l.misses.Add(1)
			}
			return err
		}
		clients.Go(func() {
			for n := 1; ctx.Err() == nil; n++ {
				limited, cancel := context.WithTimeout(context.Background(), time.Minute)
				err := round(limited, n)
				if cancel(); err != nil {
					p.t.Errorf("client %s, round %d: %v", name, n, err)
					stop()
				}
				l.reads[i].Add(1)
				<-time.After(pause)
			}
		})
	}
	return l
}

func (l *readLoad) total() (sum int64) {
	for i := range l.reads {
		sum += l.reads[i].Load()
	}
	return sum
}

// advance waits until each client has made more rounds.
func (l *readLoad) advance(t *testing.T) {
	t.Helper()
	for i := range l.reads {
		before := l.reads[i].Load()
		await(t, "a client goes on", func() bool { return l.reads[i].Load() > before+3 || t.Failed() })
	}
	if t.Failed() {
		t.FailNow()
	}
}

// startCounters returns a cluster whose replicas have the table of a readLoad.
func startCounters(t *testing.T) *proxied {
	timing := patient
	if *proxySwitchovers > 0 && !*proxyPatient {
		timing = defaultTiming
	}
	p := startGuarded(t, timing)
	owner := p.login(p.Node(p.whole()).WALAddr)
	_, err := owner.Exec(t.Context(), "create table counters (client text primary key, n int)")
	p.must(errors.Join(err, owner.Close(t.Context())))
	end := p.sql("select pg_current_wal_flush_lsn()")[0][0]
	for _, id := range p.replicas() {
		await(t, "the replicas have the table", func() bool {
			return p.sqlOn(id, "select pg_last_wal_replay_lsn() >= '"+end+"'")[0][0] == "t"
		})
	}
	return p
}

// Clients of both addresses see no error in planned work, with and without the options.
func TestProxyReadsInPlannedWork(t *testing.T) {
	p := startCounters(t)
	plain := p.startReadProxy().startLoad(5 * time.Millisecond)
	strict := p.startReadProxy("--read-your-writes", "--read-max-lag", "10s").startLoad(5 * time.Millisecond)
	fallback := p.startReadProxy("--read-your-writes", "--read-fallback").startLoad(5 * time.Millisecond)
	step := func(do func()) {
		do()
		p.whole()
		for _, l := range []*readLoad{plain, strict, fallback} {
			l.advance(t)
		}
	}
	restart := func(id protocol.NodeID) {
		_, err := p.Terminate(id, time.Minute)
		p.must(errors.Join(err, p.Start(id)))
	}
	for range max(*proxySwitchovers, 1) {
		step(func() { p.handOver(p.whole()) })
	}
	step(func() { restart(p.replicas()[0]) })
	if *proxySwitchovers > 0 {
		for _, n := range p.Nodes() {
			step(func() { restart(n.ID) })
		}
		step(func() {
			if r := cli(t, p.Node(1), "postgres", "restart", p.Node(1).DataDir); r.code != 0 {
				t.Fatal(r.stderr)
			}
		})
		step(func() {
			n, err := p.Join()
			p.must(err)
			p.must(p.AddMember(within(t, postgresPatience), n.ID))
		})
		step(func() {
			if primary := p.whole(); primary != 4 {
				p.must(p.Switchover(within(t, postgresPatience), primary, 4))
			}
		})
		step(func() { p.handOver(4) })
	}
	for _, l := range []*readLoad{plain, strict, fallback} {
		l.stop()
	}
	t.Logf("%d reads without the option have missed %d writes; %d reads with it", plain.total(), plain.misses.Load(),
		strict.total()+fallback.total())
	if missed := strict.misses.Load() + fallback.misses.Load(); missed > 0 {
		t.Errorf("%d reads have missed the write before them", missed)
	}
}

// While the replay of a replica is paused at random, reads miss the write before them only without the option.
func TestProxyReadsYourWrites(t *testing.T) {
	const longestPause = 300 * time.Millisecond
	p := startCounters(t)
	replicas, random := p.replicas(), rand.New(rand.NewPCG(56, 0))
	pauses := 0
	pauseUntil := func(done func() bool) {
		for ; !done() && !t.Failed(); pauses++ {
			id := replicas[random.IntN(len(replicas))]
			p.sqlOn(id, "select pg_wal_replay_pause()")
			<-time.After(time.Duration(random.Int64N(int64(longestPause))))
			p.sqlOn(id, "select pg_wal_replay_resume()")
			<-time.After(time.Duration(random.Int64N(int64(longestPause))))
		}
	}
	control := p.startReadProxy().startLoad(0)
	pauseUntil(func() bool { return pauses > 0 && control.misses.Load() > 0 || pauses == 100 })
	if control.stop(); control.misses.Load() == 0 {
		t.Fatal("no read misses a write even without the option")
	}
	strict := p.startReadProxy("--read-your-writes", "--read-wait", "30s").startLoad(0)
	pauses = 0
	pauseUntil(func() bool { return pauses > 4 && strict.total() >= int64(*proxyReads) })
	strict.stop()
	t.Logf("without the option, %d of %d reads have missed; with it, %d of %d in %d pauses", control.misses.Load(),
		control.total(), strict.misses.Load(), strict.total(), pauses)
	if strict.misses.Load() > 0 {
		t.Error("reads have missed the write before them")
	}
}

// A killed replica fails the request that it has. Its idle sessions move, and those of the other one notice nothing.
func TestProxyReadsWhenAReplicaIsKilled(t *testing.T) {
	p := startCounters(t)
	proxy, replicas := p.startReadProxy(), p.replicas()
	sessions := map[int][]*pgx.Conn{} // by port
	victim, survivor := p.Node(replicas[0]).PostgresPort(), p.Node(replicas[1]).PostgresPort()
	await(t, "each replica has sessions", func() bool {
		conn, port := p.login(proxy.read), 0
		p.must(conn.QueryRow(t.Context(), "select inet_server_port() from set_config('app.tenant', 'a', false)").Scan(&port))
		if len(sessions[port]) == 2 { // on a busy machine the other replica can count as far for seconds
			p.must(conn.Close(t.Context()))
			return false
		}
		if sessions[port] = append(sessions[port], conn); len(sessions[port]) == 1 { // so the proxy leaves it there
			p.must(conn.PgConn().Exec(t.Context(), "begin").Close())
		}
		return len(sessions[victim]) >= 2 && len(sessions[survivor]) >= 2
	})
	results := map[int]chan error{victim: make(chan error, 1), survivor: make(chan error, 1)}
	for _, id := range replicas {
		port := p.Node(id).PostgresPort()
		go func() {
			_, err := sessions[port][0].Exec(context.Background(), "select pg_sleep(60)")
			results[port] <- err
		}()
		await(t, "one session is busy, and the others are known", func() bool {
			return slices.Equal(p.sqlOn(id, `select count(*) filter (where wait_event = 'PgSleep'), count(*) filter (where
				query like '%aiondb-ha proxy%' and state_change < now() - interval '200 ms') from pg_stat_activity
				where usename = 'app'`)[0], []string{"1", strconv.Itoa(len(sessions[port]) - 1)})
		})
	}
	p.crash(replicas[0])
	if err, answer := <-results[victim], new(pgconn.PgError); !errors.As(err, &answer) || answer.Code != "08007" {
		t.Errorf("the request in flight has got %v", err)
	}
	await(t, "the idle sessions have moved", func() bool {
		return p.sqlOn(replicas[1], "select count(*) from pg_stat_activity where usename = 'app'")[0][0] ==
			strconv.Itoa(len(sessions[victim])+len(sessions[survivor])-1)
	})
	for _, conn := range slices.Concat(sessions[victim][1:], sessions[survivor][1:]) {
		var tenant string
		var port int
		err := conn.QueryRow(within(t, time.Minute), "select current_setting('app.tenant'), inet_server_port()").
			Scan(&tenant, &port)
		if tenant != "a" || port != survivor {
			t.Errorf("an idle session has the tenant %q at port %d: %v", tenant, port, err)
		}
	}
	p.must(sessions[survivor][0].PgConn().CancelRequest(within(t, time.Minute)))
	if err, answer := <-results[survivor], new(pgconn.PgError); !errors.As(err, &answer) || answer.Code != "57014" {
		t.Errorf("the request on the other replica has got %v", err)
	}
}

// Sessions that never rest, and change a setting in each request, lose only a request in flight with their replica.
// Sessions on other servers notice nothing.
func TestProxyReadsOfBusySessionsWhenAReplicaIsKilled(t *testing.T) {
	p := startCounters(t)
	proxy, replicas := p.startReadProxy(), p.replicas()
	var victim atomic.Int64 // its port
	ctx, stop := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	var servers [readClients]atomic.Int64 // the port of each client's last answer
	for i := range servers {
		conn := p.login(proxy.read)
		clients.Go(func() {
			defer func() { conn.PgConn().Conn().Close() }()
			for n := 0; ctx.Err() == nil; n++ {
				var port int64
				var last int
				err := conn.QueryRow(ctx, `select inet_server_port(), coalesce(current_setting('app.n', true), '0')::int,
					set_config('app.n', $1, false)`, strconv.Itoa(n+1)).Scan(&port, &last, nil)
				if err == nil && last != n {
					t.Errorf("the session had set %d, and has %d", n, last)
				}
				if answer := new(pgconn.PgError); errors.As(err, &answer) && victim.Load() != 0 &&
					servers[i].Load() == victim.Load() && answer.Code == "08007" {
					t.Log("a request in flight has failed")
					var next *pgx.Conn
					if next, err = pgx.Connect(ctx, "postgres://app:secret@"+proxy.read+"/app"); err == nil {
						conn, n = next, -1
					}
				}
				if err != nil && ctx.Err() == nil {
					t.Errorf("a client whose last answer came from port %d: %v", servers[i].Load(), err)
					stop()
				}
				if n >= 3 || victim.Load() != 0 { // the proxy has read the statement that pgx prepares
					servers[i].Store(port)
				}
				<-time.After(time.Duration(1+3*i) * time.Millisecond)
			}
		})
	}
	on := func(port int) (n int) {
		for i := range servers {
			if servers[i].Load() == int64(port) {
				n++
			}
		}
		return n
	}
	writes := p.login(proxy.write)
	await(t, "each session has an answer", func() bool { return t.Failed() || on(0) == 0 })
	if on(p.Node(replicas[0]).PostgresPort()) == 0 { // on a busy machine it can count as far
		slices.Reverse(replicas)
	}
	survivor := p.Node(replicas[1]).PostgresPort()
	victim.Store(int64(p.Node(replicas[0]).PostgresPort()))
	p.crash(replicas[0])
	await(t, "all sessions are on the other replica", func() bool {
		_, err := writes.Exec(t.Context(), "update counters set n = 1")
		p.must(err)
		return t.Failed() || on(survivor) == readClients
	})
}
