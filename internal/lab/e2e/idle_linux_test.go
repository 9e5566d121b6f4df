package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

// BenchmarkIdleAgainstRelease lets a cluster of this version rest beside one of an earlier release. It reports the CPU
// time and the wake-ups of the nodes with their servers, and the ratios to those of the release.
func BenchmarkIdleAgainstRelease(b *testing.B) {
	if os.Getenv(oldEnv) == "" {
		b.Skip("needs an earlier version: make bench-release")
	}
	b.Run("demo", func(b *testing.B) { benchmarkIdle(b, engines.Engine{}) })
	b.Run("postgres", func(b *testing.B) {
		if err := engines.Postgres.Installed(); err != nil {
			b.Skip(err)
		}
		benchmarkIdle(b, engines.Postgres)
	})
}

func benchmarkIdle(b *testing.B, engine engines.Engine) {
	const settling, round = 10 * time.Second, time.Second // streams of PostgreSQL move after a while
	var clusters [2]*localcluster.Cluster
	for i, program := range []string{os.Getenv(oldEnv), binary} {
		c, err := localcluster.New(localcluster.Config{Binary: program, Engine: engine})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { c.Shutdown(false) })
		if err = c.StartAll(); err == nil {
			_, err = c.WaitWhole(b.Context())
		}
		if err != nil {
			b.Fatal(err)
		}
		clusters[i] = c
	}
	<-time.After(settling)
	began, before := time.Now(), [2]usage{usageOf(clusters[0]), usageOf(clusters[1])}
	for b.Loop() {
		<-time.After(round)
	}
	seconds := time.Since(began).Seconds()
	var cores, wakeUps [2]float64
	for i, c := range clusters {
		after := usageOf(c)
		cores[i], wakeUps[i] = (after.cpu-before[i].cpu).Seconds()/seconds, float64(after.wakeUps-before[i].wakeUps)/seconds
	}
	b.ReportMetric(cores[1], "cores")
	b.ReportMetric(cores[1]/cores[0], "cores/release")
	b.ReportMetric(wakeUps[1], "wake-ups/s")
	b.ReportMetric(wakeUps[1]/wakeUps[0], "wake-ups/release")
}

type usage struct {
	cpu     time.Duration
	wakeUps int
}

// usageOf returns what the nodes and all their descendants have used. Of those that have ended, it has the CPU time.
func usageOf(c *localcluster.Cluster) (all usage) {
	const childrenAt, tick = 13, 10 * time.Millisecond // in /proc/PID/stat, after the name
	read := func(path string) string { text, _ := os.ReadFile(path); return string(text) }
	var pids []string
	for _, n := range c.Nodes() {
		pids = append(pids, strconv.Itoa(c.PID(n.ID)))
	}
	for i := 0; i < len(pids); i++ {
		stat := read("/proc/" + pids[i] + "/stat")
		if fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:]); len(fields) > childrenAt+1 {
			var user, system time.Duration
			_, _ = fmt.Sscan(fields[childrenAt]+" "+fields[childrenAt+1], &user, &system)
			all.cpu += (user + system) * tick
		}
		threads, _ := filepath.Glob("/proc/" + pids[i] + "/task/*")
		for _, thread := range threads {
			var one usage
			_, switches, _ := strings.Cut(read(thread+"/status"), "\nvoluntary_ctxt_switches:")
			_, _ = fmt.Sscan(read(thread+"/schedstat"), &one.cpu)
			_, _ = fmt.Sscan(switches, &one.wakeUps)
			all.cpu, all.wakeUps = all.cpu+one.cpu, all.wakeUps+one.wakeUps
			pids = append(pids, strings.Fields(read(thread+"/children"))...)
		}
	}
	return all
}
