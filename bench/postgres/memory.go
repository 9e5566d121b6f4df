package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/bench/pgbench"
	"github.com/aiondb/aiondb-ha/bench/sidecar"
	"github.com/aiondb/aiondb-ha/bench/turns"
)

const (
	// fewSessions are opened on PostgreSQL, and on a replay for comparison. manySessions would need tens of gigabytes
	// in PostgreSQL, so only a replay gets them.
	fewSessions, manySessions = 1000, 10000
	// spareFiles and spareSessions are what a process and a server need besides the measured sessions.
	spareFiles, spareSessions = 40, 50
	// echoBytes is the size of each session's query and result. They fill its buffers, so that all pages are resident.
	echoBytes = 20 << 10
	// rowTimeout allows for slow logins on a busy machine.
	rowTimeout = 10 * time.Minute
	// snapshotTime lets the last snapshots end, because the proxy counts them when they begin.
	snapshotTime = 500 * time.Millisecond
)

// measureMemory prints the memory of the proxy with idle sessions. It restarts the cluster.
func measureMemory(ctx context.Context, o options, c cluster, password string, out io.Writer) error {
	for _, n := range c.Nodes() {
		server := pgbench.Server{Bin: o.bin, Socket: n.PostgresDir(), Port: n.PostgresPort()}
		if err := server.Execute(ctx, fmt.Sprint("ALTER SYSTEM SET max_connections = ",
			fewSessions+spareSessions)); err != nil {
			return err
		}
	}
	if err := c.stop(); err != nil {
		return err
	}
	starting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	socket, port, err := c.start(starting)
	if err != nil {
		return err
	}
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return err
	}
	many := int(min(files.Cur, 2*manySessions+spareFiles)-spareFiles) / 2
	if many < manySessions {
		fmt.Fprintf(out, "a process may open %d files, which allows %d sessions: see ulimit -n\n", files.Cur, many)
	}
	fmt.Fprintf(out, "%8s  %-10s %10s %10s %15s  (resident MB of the proxy)\n", "sessions", "server", "at start",
		"all open", "with snapshots")
	m := memoryTable{binary: o.binary, password: password, out: out}
	if err := m.row(ctx, fewSessions, "PostgreSQL", sidecar.APIs(c.Cluster), func() {}); err != nil {
		return err
	}
	for _, sessions := range []int{fewSessions, many} {
		r, err := startReplay(ctx, socket, port)
		if err != nil {
			return err
		}
		// Outside a drain, the proxy would spread 10,000 snapshots over 100 s.
		if err := errors.Join(m.row(ctx, sessions, "replay", []string{r.apiAddr()}, r.drain), r.close()); err != nil {
			return err
		}
	}
	return nil
}

// memoryTable has what the rows have in common.
type memoryTable struct {
	binary, password string
	out              io.Writer
}

// row starts a proxy, opens sessions, calls opened, and waits until the proxy has read the state of each.
func (m memoryTable) row(ctx context.Context, sessions int, server string, apis []string, opened func()) error {
	ctx, cancel := context.WithTimeout(ctx, rowTimeout)
	defer cancel()
	proxy, err := sidecar.Start(ctx, m.binary, apis)
	if err != nil {
		return err
	}
	defer proxy.Stop()
	atStart, startErr := turns.MemoryMB(proxy.PID(), "VmRSS")
	for i := range sessions {
		conn, err := pgconn.Connect(ctx, fmt.Sprintf(readerURL, m.password, proxy.Address, "disable"))
		if err == nil {
			defer conn.Conn().Close()
			err = echo(ctx, conn)
		}
		if err != nil {
			return fmt.Errorf("%s, session %d: %w", server, i+1, err)
		}
	}
	open, openErr := turns.MemoryMB(proxy.PID(), "VmRSS")
	opened()
	if err := proxy.Await(ctx, "snapshots_total", sessions); err != nil {
		return err
	}
	time.Sleep(snapshotTime)
	atEnd, endErr := turns.MemoryMB(proxy.PID(), "VmRSS")
	if err := errors.Join(startErr, openErr, endErr, proxy.Await(ctx, "sessions", sessions)); err != nil {
		return err
	}
	fmt.Fprintf(m.out, "%8d  %-10s %10.0f %10.0f %15.0f\n", sessions, server, atStart, open, atEnd)
	return nil
}

// echo has the server send a text back.
func echo(ctx context.Context, conn *pgconn.PgConn) error {
	text := strings.Repeat("x", echoBytes)
	results, err := conn.Exec(ctx, "SELECT '"+text+"'").ReadAll()
	if err == nil && (len(results) != 1 || len(results[0].Rows) != 1 || string(results[0].Rows[0][0]) != text) {
		return errors.New("the result differs from the text in the query")
	}
	return err
}
