package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/bench/turns"
)

const (
	// stepMB lies between two kills, so that they meet the log at different distances from a checkpoint.
	stepMB = 3
	// windowMB is the number of updates over which the disk use is averaged.
	windowMB = 50
	// batchRows is the number of rows that a statement updates.
	batchRows = 250
)

// growth prints the pause after a kill, the disk use and the memory of a node after two amounts of updates.
func (c *cluster) growth(ctx context.Context, out io.Writer) error {
	fmt.Fprintf(out, "%10s %10s %10s %14s\n", "updates/MB", "pause/ms", "disk/MB", "peak memory/MB")
	done := 0
	for _, goal := range []int{c.megabytes / 10, c.megabytes} {
		disk, err := c.update(ctx, max(goal-done, 1))
		memory, unknown := c.peakMemoryMB()
		var pauses []float64
		for err = cmp.Or(err, unknown); err == nil && len(pauses) < c.rounds; {
			var pause time.Duration
			if pause, err = c.kill(ctx); err == nil {
				_, err = c.update(ctx, stepMB)
			}
			pauses = append(pauses, milliseconds(pause))
		}
		if err != nil {
			return err
		}
		done = goal + stepMB*c.rounds
		fmt.Fprintf(out, "%10d %10.0f %10.0f %14.0f\n", goal, turns.Median(pauses), disk, memory)
	}
	return nil
}

// update rewrites some megabytes of rows, and returns the disk use of a node towards the end.
func (c *cluster) update(ctx context.Context, megabytes int) (diskMB float64, err error) {
	conn, err := connect(ctx, c.hosts())
	if err != nil {
		return 0, err
	}
	defer conn.Conn().Close()
	const perMB = 1_000_000 / (batchRows * rowBytes)
	var samples []float64
	for i := range megabytes * perMB {
		id := i * batchRows % rows
		batch := fmt.Sprint("UPDATE bench SET n = n + 1 WHERE id >= # AND id < ", id+batchRows)
		if err := run(ctx, conn, batch, id); err != nil {
			return 0, err
		}
		if i%perMB == 0 && megabytes-i/perMB <= windowMB {
			samples = append(samples, c.diskMB())
		}
	}
	return turns.Median(samples), nil
}

// diskMB returns the size of all files of the cluster, for each node. It counts hard links once.
func (c *cluster) diskMB() (mb float64) {
	seen := map[uint64]bool{}
	_ = filepath.Walk(c.Dir(), func(_ string, info fs.FileInfo, err error) error {
		if err == nil { // otherwise the file has just been removed
			if inode := info.Sys().(*syscall.Stat_t).Ino; !seen[inode] {
				seen[inode], mb = true, mb+float64(info.Size())/1e6
			}
		}
		return nil
	})
	return mb / float64(len(c.Nodes()))
}
