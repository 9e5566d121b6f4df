package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"

	"github.com/aiondb/aiondb-ha/bench/turns"
)

// compareWithRelease prints the figures of a part beside those of a cluster of an earlier release. The two take turns.
func (c *cluster) compareWithRelease(ctx context.Context, part string, out, progress io.Writer) error {
	o := c.options
	o.binary, o.dir = c.old, filepath.Join(c.dir, "release")
	old, err := startCluster(ctx, o, c.data)
	if err != nil {
		return fmt.Errorf("start the release: %w", err)
	}
	defer old.Shutdown(true)
	both := [2]*cluster{c, old}
	row := func(name string, rounds int, goal float64, measure func(*cluster) (float64, error)) error {
		var values [2][]float64
		err := turns.Take(rounds, [2]string{"this code", "the release"}, progress, func(who int) error {
			settled := make(chan error, len(both))
			for _, each := range both { // the checkpoint of one would slow down the other
				go func() {
					_, err := each.settle(ctx)
					settled <- err
				}()
			}
			if err := cmp.Or(<-settled, <-settled); err != nil {
				return err
			}
			value, err := measure(both[who])
			values[who] = append(values[who], value)
			return err
		})
		if err != nil {
			return err
		}
		spread := func(v []float64) string {
			return fmt.Sprintf("%.0f (%.0f to %.0f)", turns.Median(v), slices.Min(v), slices.Max(v))
		}
		ratio := turns.Median(values[0]) / turns.Median(values[1])
		fmt.Fprintf(out, "%s: %s; the release: %s; ratio %.2f", name, spread(values[0]), spread(values[1]), ratio)
		if goal > 0 {
			fmt.Fprintf(out, "; goal %.2f, %s", goal, verdict(ratio >= goal))
		}
		fmt.Fprintln(out)
		return nil
	}
	if part != "rates" {
		return row(c.data.name+", ms of the pause after kill -9", c.kills, 0, func(of *cluster) (float64, error) {
			pause, err := of.kill(ctx)
			return milliseconds(pause), err
		})
	}
	for _, load := range loads {
		err := row(load.name+", a second", c.rounds, load.releaseGoal, func(of *cluster) (float64, error) {
			return load.rate(ctx, of.hosts(), c.length)
		})
		if err != nil {
			return err
		}
	}
	return nil
}
