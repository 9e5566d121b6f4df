package e2e

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

// BenchmarkAgainstRelease runs a cluster of this version beside one of an earlier release. In each round both take
// writes and lose their primary, in turns. It reports the medians, and their ratios to those of the release with
// a 95 % confidence interval.
func BenchmarkAgainstRelease(b *testing.B) {
	if os.Getenv(oldEnv) == "" {
		b.Skip("needs an earlier version: make bench-release")
	}
	var clusters [2]*localcluster.Cluster
	for i, program := range []string{os.Getenv(oldEnv), binary} {
		c, err := localcluster.New(localcluster.Config{Binary: program, Dir: b.TempDir()})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { c.Shutdown(true) })
		if err := c.StartAll(); err != nil {
			b.Fatal(err)
		}
		clusters[i] = c
	}
	var writes, failovers [2][]time.Duration
	for round := 0; b.Loop(); round++ {
		for _, i := range []int{round % 2, 1 - round%2} {
			write, failover, err := writeAndFailOver(b.Context(), clusters[i], b.TempDir())
			if err != nil {
				b.Fatal(err)
			}
			writes[i], failovers[i] = append(writes[i], write), append(failovers[i], failover)
		}
	}
	for name, times := range map[string][2][]time.Duration{"write": writes, "failover": failovers} {
		b.ReportMetric(medianMS(times[1]), name+"-ms")
		b.ReportMetric(medianMS(times[1])/medianMS(times[0]), name+"/release")
		low, high := ratioInterval(times[1], times[0])
		b.ReportMetric(low, name+"/release-low")
		b.ReportMetric(high, name+"/release-high")
	}
}

func medianMS(all []time.Duration) float64 {
	return slices.Sorted(slices.Values(all))[len(all)/2].Seconds() * 1e3
}

// ratioInterval returns the 95 % confidence interval of the ratio of two medians. It draws whole rounds again and
// again (a bootstrap), because the two samples of a round share the state of the machine.
func ratioInterval(ours, theirs []time.Duration) (low, high float64) {
	const draws = 2000
	ratios, a, b := make([]float64, draws), slices.Clone(ours), slices.Clone(theirs)
	for draw := range ratios {
		for i := range ours {
			round := rand.IntN(len(ours))
			a[i], b[i] = ours[round], theirs[round]
		}
		ratios[draw] = medianMS(a) / medianMS(b)
	}
	slices.Sort(ratios)
	return ratios[draws/40], ratios[draws-1-draws/40]
}

// writeAndFailOver returns the time per write of four clients, and from a kill of the primary to the next write.
func writeAndFailOver(ctx context.Context, c *localcluster.Cluster, dir string) (write, failover time.Duration,
	err error) {
	const warmUp, measured = 50, 1000
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if _, err := c.WaitWhole(ctx); err != nil {
		return 0, 0, err
	}
	load, err := c.NewLoad(localcluster.LoadConfig{Nodes: c.Nodes(), Log: filepath.Join(dir, "load.jsonl"),
		Pace: time.Nanosecond})
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, load.Close()) }()
	if err := load.WaitAcks(ctx, warmUp); err != nil {
		return 0, 0, err
	}
	began, before := time.Now(), load.Acked()
	if err := load.WaitAcks(ctx, measured); err != nil {
		return 0, 0, err
	}
	write = time.Since(began) / time.Duration(load.Acked()-before)
	load.SetPace(3 * time.Millisecond)
	primary, err := c.WaitWhole(ctx)
	if err != nil {
		return 0, 0, err
	}
	began = time.Now()
	if err := c.Kill(primary.NodeID); err != nil {
		return 0, 0, err
	}
	if _, err := load.WaitEpoch(ctx, primary.Epoch); err != nil {
		return 0, 0, err
	}
	return write, time.Since(began), c.Start(primary.NodeID)
}
