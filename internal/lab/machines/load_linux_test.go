package machines

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

const (
	// application is the number of the application's machine.
	application = 4
	// password is that of the role in docs/start/install.md.
	password = "choose-your-own"

	clients = 4
	// thinking is the pause of a client between two commits.
	thinking = 20 * time.Millisecond
	// progressRows is how many commits show that the cluster works.
	progressRows = 100
)

// load is an application that inserts numbers through the proxy, and remembers what it was told.
type load struct {
	site *site
	stop func() // ends the clients; nil while they do not run

	mu       sync.Mutex
	next     int
	acked    []int
	failures []error       // since the last check
	longest  time.Duration // of a commit, since the last check
}

func connect(ctx context.Context) (*pgconn.PgConn, error) {
	cfg, err := pgconn.ParseConfig("host=127.0.0.1 port=6432 user=app dbname=app sslmode=disable password=" + password)
	if err != nil {
		return nil, err
	}
	cfg.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		return dial(ctx, application, network, address)
	}
	return pgconn.ConnectConfig(ctx, cfg)
}

func (s *site) query(sql string) (values []string) {
	s.Helper()
	conn, err := connect(s.Context())
	s.must(err)
	defer conn.Close(s.Context())
	result := conn.ExecParams(s.Context(), sql, nil, nil, nil, nil).Read()
	s.must(result.Err)
	for _, row := range result.Rows {
		values = append(values, string(row[0]))
	}
	return values
}

func (s *site) startLoad() *load {
	s.query("CREATE TABLE numbers (n int PRIMARY KEY)")
	l := &load{site: s}
	s.Cleanup(l.pause)
	l.resume()
	l.check("the start", true)
	return l
}

func (l *load) resume() {
	ending := make(chan struct{})
	var running sync.WaitGroup
	for range clients {
		running.Go(func() { l.work(ending) })
	}
	l.stop = func() { close(ending); running.Wait() }
}

func (l *load) pause() {
	if l.stop != nil {
		l.stop()
		l.stop = nil
	}
}

// work is one client. It keeps its session until an error.
func (l *load) work(ending <-chan struct{}) {
	ctx := l.site.Context()
	var conn *pgconn.PgConn
	for {
		select {
		case <-ending:
			if conn != nil {
				_ = conn.Close(ctx)
			}
			return
		case <-time.After(thinking):
		}
		l.mu.Lock()
		l.next++
		n, began, err := l.next, time.Now(), error(nil)
		l.mu.Unlock()
		if conn == nil {
			conn, err = connect(ctx)
		}
		if err == nil {
			if err = conn.Exec(ctx, fmt.Sprintf("BEGIN; INSERT INTO numbers VALUES (%d); COMMIT", n)).Close(); err != nil {
				_ = conn.Close(ctx)
			}
		}
		l.mu.Lock()
		if l.longest = max(l.longest, time.Since(began)); err == nil {
			l.acked = append(l.acked, n)
		} else {
			conn, l.failures = nil, append(l.failures, err)
		}
		l.mu.Unlock()
	}
}

func (l *load) rows() []int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.acked)
}

// check waits for more commits, and looks for every row that was ever acknowledged. After planned work it also fails
// if a client has had an error.
func (l *load) check(after string, planned bool) {
	s := l.site
	s.Helper()
	before := len(l.rows())
	s.until("commits after "+after, func() bool { return len(l.rows()) >= before+progressRows })
	acked, stored := l.rows(), map[string]bool{}
	for _, n := range s.query("SELECT n FROM numbers") {
		stored[n] = true
	}
	all := len(acked)
	if lost := slices.DeleteFunc(acked, func(n int) bool { return stored[strconv.Itoa(n)] }); len(lost) > 0 {
		s.Errorf("%s has lost %d rows, first %d", after, len(lost), lost[0])
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if planned && len(l.failures) > 0 {
		s.Errorf("%s has caused %d errors, first: %v", after, len(l.failures), l.failures[0])
	} else if !planned && len(l.failures) == 0 {
		s.Errorf("no client has noticed %s", after)
	}
	s.note("after %s: %d rows, %d errors, longest wait %v", after, all, len(l.failures), l.longest.Round(time.Millisecond))
	l.failures, l.longest = nil, 0
}
