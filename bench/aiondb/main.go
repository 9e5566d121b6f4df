// Command aiondb measures what a cluster of three nodes on this machine costs beside a lone AionDB server, and how
// that depends on the amount of updates.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/bench/turns"
	"github.com/aiondb/aiondb-ha/internal/engines"
)

type options struct {
	binary, server, dir string
	rounds, megabytes   int
	length              time.Duration
}

func main() { turns.Main("bench/aiondb", execute) }

func execute(ctx context.Context, args []string, out, progress io.Writer) (err error) {
	var o options
	flags := flag.NewFlagSet("aiondb", flag.ContinueOnError)
	flags.SetOutput(progress)
	flags.StringVar(&o.binary, "binary", "../bin/aiondb-ha", "the `program` aiondb-ha")
	flags.StringVar(&o.dir, "dir", "", "`directory` for the data (default: the system's temporary directory)")
	flags.IntVar(&o.rounds, "rounds", 7, "make each measurement this many times, and print the medians")
	flags.DurationVar(&o.length, "length", 2*time.Second, "the length of a measurement of throughput")
	flags.IntVar(&o.megabytes, "growth", 0, "compare the cluster after this many `MB` of updates and after a tenth")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if o.rounds < 1 || o.length <= 0 {
		return fmt.Errorf("%d rounds of %v: want more than 0", o.rounds, o.length)
	}
	if o.server, err = engines.AionDBBin(); err != nil {
		return errors.New("set AIONDB_BIN to the program of an optimized AionDB server")
	}
	if o.dir, err = os.MkdirTemp(o.dir, "bench-aiondb-"); err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, os.RemoveAll(o.dir)) }()
	c, err := startCluster(ctx, o)
	if err != nil {
		return err
	}
	defer c.Shutdown(true)
	if o.megabytes > 0 {
		return c.growth(ctx, out)
	}
	if err := c.comparePauses(ctx, out); err != nil {
		return err
	}
	return c.compareRates(ctx, out, progress)
}

// comparePauses prints the pause after a kill, and the start of a lone server on a copy of the same files.
func (c *cluster) comparePauses(ctx context.Context, out io.Writer) error {
	var pauses, starts []float64
	for range c.rounds {
		alone, err := c.startLone(ctx)
		if err != nil {
			return err
		}
		alone.stop()
		pause, err := c.kill(ctx)
		if err != nil {
			return err
		}
		pauses, starts = append(pauses, milliseconds(pause)), append(starts, milliseconds(alone.start))
	}
	pause, start := turns.Median(pauses), turns.Median(starts)
	fmt.Fprintf(out, "pause after kill -9: %.0f ms (%.0f to %.0f); start of a lone server: %.0f ms; difference: %.0f ms\n",
		pause, slices.Min(pauses), slices.Max(pauses), start, pause-start)
	return nil
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1000 }

func (c *cluster) compareRates(ctx context.Context, out, progress io.Writer) error {
	alone, err := c.startLone(ctx)
	if err != nil {
		return err
	}
	defer alone.stop()
	names, servers := [2]string{"cluster", "lone"}, [2]string{c.hosts(), alone.connString}
	fmt.Fprintf(out, "%-14s %10s %10s %6s\n", fmt.Sprint(clients, " clients"), "cluster/s", "lone/s", "ratio")
	loads := [][2]string{{"reads", read}, {"updates", write}, {"inserts", "INSERT INTO events VALUES (#)"},
		{"transactions", "BEGIN; " + write + "; COMMIT"}}
	for _, load := range loads {
		var rates [2][]float64
		err := turns.Take(c.rounds, names, progress, func(who int) error {
			measured, err := rate(ctx, servers[who], load[1], c.length)
			rates[who] = append(rates[who], measured)
			return err
		})
		if err != nil {
			return err
		}
		a, b := turns.Median(rates[0]), turns.Median(rates[1])
		fmt.Fprintf(out, "%-14s %10.0f %10.0f %6.2f\n", load[0], a, b, a/b)
	}
	return nil
}
