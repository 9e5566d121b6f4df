package main

import (
	"context"
	"fmt"
	"io"

	"github.com/aiondb/aiondb-ha/bench/turns"
)

// loads are the statements whose throughput is measured.
var loads = []struct {
	name, statements string
	goal             float64 // of the ratio to a lone server; 0 means none
}{
	{"reads", read, 0.9},
	{"inserts", "INSERT INTO events VALUES (#)", 0.75},
	{"updates", write, 0},
	{"transactions", "BEGIN; " + write + "; COMMIT", 0},
}

// compareRates prints the throughput of the cluster and of a lone server, which take turns.
func (c *cluster) compareRates(ctx context.Context, out, progress io.Writer) error {
	alone, err := c.startLone(ctx)
	if err != nil {
		return err
	}
	defer alone.stop()
	names, servers := [2]string{"cluster", "lone"}, [2]string{c.hosts(), alone.connString}
	fmt.Fprintf(out, "%-14s %10s %10s %6s  goal\n", fmt.Sprint(clients, " clients"), "cluster/s", "lone/s", "ratio")
	for _, load := range loads {
		var rates [2][]float64
		err := turns.Take(c.rounds, names, progress, func(who int) error {
			measured, err := rate(ctx, servers[who], load.statements, c.length)
			rates[who] = append(rates[who], measured)
			return err
		})
		if err != nil {
			return err
		}
		a, b := turns.Median(rates[0]), turns.Median(rates[1])
		fmt.Fprintf(out, "%-14s %10.0f %10.0f %6.2f", load.name, a, b, a/b)
		if load.goal > 0 {
			fmt.Fprintf(out, "  %.2f, %s", load.goal, verdict(a/b >= load.goal))
		}
		fmt.Fprintln(out)
	}
	return nil
}
