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

	mu      sync.Mutex
	acks    []ack
	failure error // the last one
}

// ack is an acknowledged row.
type ack struct {
	id            string
	connected, at time.Time
}

// direct returns a client that tries a list of hosts.
func direct(hosts, password string) *client {
	return &client{name: "direct", timeout: directTimeout, url: fmt.Sprintf(
		login+"&target_session_attrs=read-write&connect_timeout=%.0f", password, hosts, directTimeout.Seconds())}
}

// balanced returns a client that relies on a balancer to end its connections.
func balanced(address, password string) *client {
	return &client{name: "HAProxy", timeout: patience, url: fmt.Sprintf(login, password, address)}
}

func (c *client) run(ctx context.Context) {
	for sleep(ctx, connectEvery) == nil {
		err := c.session(ctx)
		c.mu.Lock()
		c.failure = err
		c.mu.Unlock()
	}
}

// session writes on one connection until that fails.
func (c *client) session(ctx context.Context) error {
	conn, err := pgconn.Connect(ctx, c.url)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	for connected := time.Now(); err == nil; err = sleep(ctx, writeEvery) {
		id := rand.Text()
		once, cancel := context.WithTimeout(ctx, c.timeout)
		_, err := conn.Exec(once, "INSERT INTO writes VALUES ('"+id+"')").ReadAll()
		cancel()
		if err != nil {
			return err
		}
		c.mu.Lock()
		c.acks = append(c.acks, ack{id, connected, time.Now()})
		c.mu.Unlock()
	}
	return err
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
	return errors.Join(fmt.Errorf("the %s client cannot write", c.name), c.failure)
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
