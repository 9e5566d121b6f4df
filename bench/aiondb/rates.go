package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/aiondb/aiondb-ha/bench/turns"
)

// load is statements whose throughput is measured.
type load struct {
	name, statements string
	// The least ratios to a lone server and to the last release; 0 means none.
	goal, releaseGoal float64
	// beside is what another session runs first. It then stays in its transaction, and never commits.
	beside string
}

var loads = []load{
	{name: "reads", statements: read, goal: 0.9, releaseGoal: 0.95},
	{name: "inserts", statements: "INSERT INTO events VALUES (#)", goal: 0.75, releaseGoal: 0.85},
	{name: "updates", statements: write, releaseGoal: 0.85},
	{name: "transactions", statements: "BEGIN; " + write + "; COMMIT"},
	{name: "inserts beside an open transaction", statements: "INSERT INTO visits VALUES (#)",
		beside: "BEGIN; INSERT INTO visits VALUES (0)"},
	{name: "inserts with a primary key", statements: "INSERT INTO orders VALUES (@)", releaseGoal: 0.85},
}

// rate returns the throughput of the load on a server.
func (l load) rate(ctx context.Context, connString string, length time.Duration) (float64, error) {
	if l.beside != "" {
		conn, err := connect(ctx, connString)
		if err != nil {
			return 0, err
		}
		defer conn.Conn().Close()
		if err := run(ctx, conn, l.beside, 0); err != nil {
			return 0, err
		}
	}
	return rate(ctx, connString, l.statements, length)
}

// compareRates prints the throughput of the cluster and of a lone server, which take turns.
func (c *cluster) compareRates(ctx context.Context, out, progress io.Writer) error {
	alone, err := c.startLone(ctx)
	if err != nil {
		return err
	}
	defer alone.stop()
	names, servers := [2]string{"cluster", "lone"}, [2]string{c.hosts(), alone.connString}
	fmt.Fprintf(out, "%-34s %10s %10s %6s  goal\n", fmt.Sprint(clients, " clients"), "cluster/s", "lone/s", "ratio")
	for _, load := range loads {
		var rates [2][]float64
		err := turns.Take(c.rounds, names, progress, func(who int) error {
			measured, err := load.rate(ctx, servers[who], c.length)
			rates[who] = append(rates[who], measured)
			return err
		})
		if err != nil {
			return err
		}
		a, b := turns.Median(rates[0]), turns.Median(rates[1])
		fmt.Fprintf(out, "%-34s %10.0f %10.0f %6.2f", load.name, a, b, a/b)
		if load.goal > 0 {
			fmt.Fprintf(out, "  %.2f, %s", load.goal, verdict(a/b >= load.goal))
		}
		fmt.Fprintln(out)
	}
	return nil
}
