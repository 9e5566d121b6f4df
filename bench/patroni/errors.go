//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	random "math/rand/v2"
	"time"

	"github.com/aiondb/aiondb-ha/bench/sidecar"
)

// errorClients is the number of clients whose errors are counted.
const errorClients = 8

// countErrors records what clients see in switchovers behind HAProxy and, with aiondb-ha, behind its proxy.
func countErrors(ctx context.Context, o options, c *cluster, balancer, password string,
	record func(row, float64)) error {
	behind := func(name, address string) error {
		for range o.switchovers {
			clients := make([]*client, errorClients)
			for i := range clients {
				clients[i] = balanced(name, address, password)
			}
			t, err := switchUnder(ctx, c, clients)
			if err != nil {
				return fmt.Errorf("switchover behind %s: %w", name, err)
			}
			if t.example != nil {
				fmt.Fprintf(o.examples, "a failed write of %s behind %s: %v\n", c.name(), name, t.example)
			}
			record(row{"errors in a switchover, " + name, 0}, float64(t.connects+t.writes))
			record(row{"  failed writes among them, " + name, 0}, float64(t.writes))
			record(row{"  failed writes that are stored, " + name, 0}, float64(t.stored))
			record(row{"  longest pause, " + name + ", s", 2}, t.pause.Seconds())
		}
		return nil
	}
	if err := behind("HAProxy", balancer); err != nil || c.etcd != nil {
		return err
	}
	// A drain waits for every proxy, so this one must not run during the other measurements.
	proxy, err := sidecar.Start(ctx, o.binary, sidecar.APIs(c.Cluster))
	if err != nil {
		return err
	}
	defer proxy.Stop()
	return behind("proxy", proxy.Address)
}

// switchUnder makes one switchover while the clients write. It counts from the request until the cluster is whole
// again and each client has gone on writing.
func switchUnder(ctx context.Context, c *cluster, clients []*client) (t tally, err error) {
	old, err := c.settle(ctx)
	if err != nil {
		return t, err
	}
	stop := runAll(ctx, clients)
	defer stop()
	if err := writeFor(ctx, c, clients, time.Time{}, calm+random.N(calm)); err != nil {
		return t, err
	}
	began, successor := time.Now(), old.ID%3+1
	if err := c.switchover(ctx, old.ID, successor); err != nil {
		return t, err
	}
	primary, err := c.settle(ctx)
	if err != nil {
		return t, err
	} else if primary.ID != successor {
		return t, fmt.Errorf("node %d is primary, want node %d", primary.ID, successor)
	}
	until := time.Now().Add(calm)
	if err := c.retry(ctx, func(context.Context) (err error) {
		for _, cl := range clients {
			err = errors.Join(err, cl.wroteAfter(until))
		}
		return err
	}); err != nil {
		return t, err
	}
	stop()
	rows, err := query(ctx, primary, "SELECT id FROM writes")
	if err != nil {
		return t, err
	}
	for _, cl := range clients {
		if lost := cl.lost(rows); lost > 0 {
			return t, fmt.Errorf("%d acknowledged rows are lost", lost)
		}
		t.add(cl, began, rows)
	}
	return t, nil
}

// tally sums up what several clients have seen.
type tally struct {
	connects, writes int // that have failed
	stored           int // failed writes whose row exists
	pause            time.Duration
	example          error // of a failed write
}

// add counts the failures of a client after since. The client must have ended.
func (t *tally) add(c *client, since time.Time, rows [][]string) {
	failed := map[string]bool{}
	for _, f := range c.failures {
		switch {
		case f.at.Before(since):
		case f.id == "":
			t.connects++
		default:
			t.writes++
			failed[f.id], t.example = true, f.err
		}
	}
	for _, r := range rows {
		if failed[r[0]] {
			t.stored++
		}
	}
	t.pause = max(t.pause, c.pause())
}
