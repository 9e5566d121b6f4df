package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/bench/turns"
)

// The goal for the pause after a kill is a fixed time and a part of the start of a lone server.
const (
	goalPauseMS     = 400
	goalPartOfStart = 0.2
)

// comparePauses prints the pause after a kill beside the start of a lone server on a copy of the same files, and the
// memory of both.
func (c *cluster) comparePauses(ctx context.Context, out, progress io.Writer) error {
	var pauses, starts, loneMB, standbyMB []float64
	for round := range c.kills {
		fmt.Fprintf(progress, "\r\033[K%s: kill %d of %d", c.data.name, round+1, c.kills)
		alone, err := c.startLone(ctx)
		if err != nil {
			return err
		}
		loneMB, standbyMB = append(loneMB, treeMemoryMB(alone.pid)), append(standbyMB, c.standbyMemoryMB(alone.copyOf))
		alone.stop()
		pause, err := c.kill(ctx)
		if err != nil {
			return err
		}
		pauses, starts = append(pauses, milliseconds(pause)), append(starts, milliseconds(alone.start))
	}
	fmt.Fprint(progress, "\r\033[K")
	pause, start := turns.Median(pauses), turns.Median(starts)
	goal := goalPauseMS + goalPartOfStart*start
	fmt.Fprintf(out, "%s\n  pause after kill -9: %.0f ms (%.0f to %.0f); start of a lone server: %.0f ms; ", c.data.name,
		pause, slices.Min(pauses), slices.Max(pauses), start)
	fmt.Fprintf(out, "goal: %.0f ms, %s\n", goal, verdict(pause <= goal))
	fmt.Fprintf(out, "  memory of a standby with its server: %.0f MB; of a lone server: %.0f MB\n",
		turns.Median(standbyMB), turns.Median(loneMB))
	return nil
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1000 }

func verdict(met bool) string {
	if met {
		return "met"
	}
	return "MISSED"
}
