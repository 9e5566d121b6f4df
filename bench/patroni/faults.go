//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	random "math/rand/v2"
	"strings"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/bench/turns"
	"github.com/aiondb/aiondb-ha/internal/lab/haproxy"
	"github.com/aiondb/aiondb-ha/protocol"
)

// calm is how long the clients write at least before a fault, and after their recovery.
const calm = time.Second

// fault is something that happens to the primary. repair may be nil.
type fault struct {
	name   string
	inject func(context.Context, *cluster, protocol.NodeID) error
	repair func(*cluster, protocol.NodeID) error
}

var faults = []fault{
	{"killed server", func(_ context.Context, c *cluster, id protocol.NodeID) error {
		return c.SignalServer(id, syscall.SIGKILL)
	}, nil},
	{"killed machine", func(_ context.Context, c *cluster, id protocol.NodeID) error {
		// The manager stops first, so that it cannot react to the end of its server.
		return errors.Join(c.Pause(id), c.SignalServer(id, syscall.SIGKILL), c.Kill(id))
	}, (*cluster).Start},
	{"frozen machine", func(_ context.Context, c *cluster, id protocol.NodeID) error {
		return errors.Join(c.Pause(id), c.SignalServer(id, syscall.SIGSTOP))
	}, func(c *cluster, id protocol.NodeID) error {
		return errors.Join(c.SignalServer(id, syscall.SIGCONT), c.Resume(id))
	}},
	{"switchover", func(ctx context.Context, c *cluster, id protocol.NodeID) error {
		return c.switchover(ctx, id, id%3+1)
	}, nil},
}

// injectAll records for each fault how long a direct client and one behind HAProxy cannot write. Then it counts the
// errors in switchovers.
func injectAll(ctx context.Context, o options, c *cluster, record func(row, float64)) error {
	primary, err := c.settle(ctx)
	if err != nil {
		return err
	}
	password := rand.Text()
	if _, err := query(ctx, primary, fmt.Sprintf(schema, password)); err != nil {
		return err
	}
	var servers []haproxy.Server
	for _, n := range c.Nodes() {
		servers = append(servers, haproxy.Server{Data: n.WALAddr, Probe: n.APIAddr})
	}
	balancer, err := haproxy.Start(o.balancer, c.Dir(), servers)
	if err != nil {
		return err
	}
	defer balancer.Stop()
	chosen := faults
	if o.onlyErrors {
		chosen = nil
	}
	for _, f := range chosen {
		if o.net != nil {
			if f.name != "killed machine" && f.name != "switchover" {
				continue
			}
			if primary, err = c.goHome(ctx); err != nil {
				return err
			}
		}
		hosts := []string{primary.WALAddr} // first, which is the worst case
		for _, s := range servers {
			if s.Data != primary.WALAddr {
				hosts = append(hosts, s.Data)
			}
		}
		clients := []*client{direct(strings.Join(hosts, ","), password), balanced("HAProxy", balancer.Primary, password)}
		if err := f.run(ctx, c, primary.ID, clients); err != nil {
			return fmt.Errorf("%s: %w", f.name, err)
		}
		if primary, err = c.settle(ctx); err != nil {
			return fmt.Errorf("after %s: %w", f.name, err)
		}
		rows, err := query(ctx, primary, "SELECT id FROM writes")
		if err != nil {
			return err
		}
		for _, cl := range clients {
			if lost := cl.lost(rows); lost > 0 {
				return fmt.Errorf("%s: %d acknowledged rows are lost", f.name, lost)
			}
			record(row{f.name + ", " + cl.name + ", s", 2}, cl.pause().Seconds())
		}
		if o.net != nil {
			record(row{"commit, ms", 1}, turns.Median(clients[0].millis))
		}
	}
	if o.net != nil {
		return nil
	}
	return countErrors(ctx, o, c, balancer.Primary, password, record)
}

// run injects the fault while the clients write, and repairs it when they have recovered and ended.
func (f fault) run(ctx context.Context, c *cluster, id protocol.NodeID, clients []*client) error {
	stop := runAll(ctx, clients)
	defer stop()
	// The random part keeps the fault from following the phase of a manager's loop.
	if err := writeFor(ctx, c, clients, time.Time{}, calm+random.N(calm)); err != nil {
		return err
	}
	began := time.Now()
	if err := f.inject(ctx, c, id); err != nil {
		return err
	}
	if err := writeFor(ctx, c, clients, began, calm); err != nil || f.repair == nil {
		return err
	}
	stop()
	return f.repair(c, id)
}

// writeFor waits until every client has written for d on one connection that it got after since.
func writeFor(ctx context.Context, c *cluster, clients []*client, since time.Time, d time.Duration) error {
	return c.retry(ctx, func(context.Context) (err error) {
		for _, cl := range clients {
			err = errors.Join(err, cl.steady(since, d))
		}
		return err
	})
}
