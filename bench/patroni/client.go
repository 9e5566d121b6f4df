//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

const (
	schema = `CREATE ROLE app LOGIN PASSWORD '%s'; CREATE TABLE writes (id text); GRANT INSERT ON writes TO app`
	login  = "postgres://app:%s@%s/postgres?sslmode=disable"
	// writeEvery and connectEvery are the pauses of a client after a commit, and after a failure.
	writeEvery, connectEvery = 5 * time.Millisecond, 20 * time.Millisecond
	// directTimeout is how long a client without a balancer waits for a host, and for an answer.
	directTimeout = 2 * time.Second
)

// client inserts one row after the other, and connects again after each failure.
type client struct {
	name, url string
	timeout   time.Duration // for an answer

	mu       sync.Mutex
	acks     []ack
	failures []failure
	millis   []float64 // the time of each commit on the first connection
}

// ack is an acknowledged row.
type ack struct {
	id            string
	connected, at time.Time
}

// failure is an error that a client has seen.
type failure struct {
	id  string // of the row; empty if the client could not connect
	at  time.Time
	err error
}

// direct returns a client that tries a list of hosts.
func direct(hosts, password string) *client {
	return &client{name: "direct", timeout: directTimeout, url: fmt.Sprintf(
		login+"&target_session_attrs=read-write&connect_timeout=%.0f", password, hosts, directTimeout.Seconds())}
}

// balanced returns a client that relies on a balancer to end its connections.
func balanced(name, address, password string) *client {
	return &client{name: name, timeout: patience, url: fmt.Sprintf(login, password, address)}
}

// runAll lets clients write. stop returns when they have ended.
func runAll(ctx context.Context, clients []*client) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var writers sync.WaitGroup
	for _, c := range clients {
		writers.Go(func() { c.run(ctx) })
	}
	return func() { cancel(); writers.Wait() }
}

func (c *client) run(ctx context.Context) {
	for sleep(ctx, connectEvery) == nil {
		if id, err := c.session(ctx); ctx.Err() == nil {
			c.mu.Lock()
			c.failures = append(c.failures, failure{id, time.Now(), err})
			c.mu.Unlock()
		}
	}
}

// session writes on one connection until that fails. It returns the row that it was writing, if any.
func (c *client) session(ctx context.Context) (string, error) {
	conn, err := pgconn.Connect(ctx, c.url)
	if err != nil {
		return "", err
	}
	defer func() { _ = conn.Close(ctx) }()
	for connected := time.Now(); err == nil; err = sleep(ctx, writeEvery) {
		id, sent := rand.Text(), time.Now()
		once, cancel := context.WithTimeout(ctx, c.timeout)
		_, err := conn.Exec(once, "INSERT INTO writes VALUES ('"+id+"')").ReadAll()
		cancel()
		if err != nil {
			return id, err
		}
		c.mu.Lock()
		c.acks = append(c.acks, ack{id, connected, time.Now()})
		if connected.Equal(c.acks[0].connected) {
			c.millis = append(c.millis, time.Since(sent).Seconds()*1000)
		}
		c.mu.Unlock()
	}
	return "", err
}

// steady returns nil if the last commit was on a connection that began after since, and had lasted for d.
func (c *client) steady(since time.Time, d time.Duration) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n := len(c.acks); n > 0 {
		if last := c.acks[n-1]; last.connected.After(since) && last.at.Sub(last.connected) >= d {
			return nil
		}
	}
	return c.cannotWrite()
}

// wroteAfter returns nil if the last commit was after t.
func (c *client) wroteAfter(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n := len(c.acks); n > 0 && c.acks[n-1].at.After(t) {
		return nil
	}
	return c.cannotWrite()
}

// cannotWrite returns an error with the last failure. The caller holds mu.
func (c *client) cannotWrite() error {
	err := fmt.Errorf("the %s client cannot write", c.name)
	if n := len(c.failures); n > 0 {
		return errors.Join(err, c.failures[n-1].err)
	}
	return err
}

// pause returns the longest time between two commits. The client must have ended.
func (c *client) pause() (longest time.Duration) {
	for i := 1; i < len(c.acks); i++ {
		longest = max(longest, c.acks[i].at.Sub(c.acks[i-1].at))
	}
	return longest
}

// lost counts the acknowledged rows that are not among rows. The client must have ended.
func (c *client) lost(rows [][]string) int {
	missing := map[string]bool{}
	for _, a := range c.acks {
		missing[a.id] = true
	}
	for _, r := range rows {
		delete(missing, r[0])
	}
	return len(missing)
}
