//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/aiondb/aiondb-ha/bench/pgbench"
	"github.com/aiondb/aiondb-ha/bench/turns"
)

const (
	// restFor is how long a cluster has been idle before its use is measured.
	restFor = 2 * time.Second
	// ticksPerSecond is the unit of CPU time in /proc.
	ticksPerSecond = 100
)

// contestant is a kind of cluster for pgbench.
type contestant struct {
	name    string
	prepare func(options) (*cluster, error)
	tls     int // how many WAL senders must have TLS before a measurement
}

// figures names the results of measureRates, in their order.
var figures = []row{{"idle CPU, cores", 3}, {"idle memory, MB", 0}, {"pgbench -c 1, 1/s", 0}, {"pgbench -c 16, 1/s", 0}}

// compareRates measures the contestants in short turns, so that a drift of the machine meets all alike. Only one runs
// at a time, so each pays for its own idle work.
func compareRates(ctx context.Context, o options, out, progress io.Writer) error {
	all := []contestant{{names[0], newOurs, 2},
		{"Patroni with TLS", func(o options) (*cluster, error) { return newPatroni(o, true) }, 2}}
	if !o.onlyTLS {
		all = append(all, contestant{"Patroni without", starters[1], 0})
	}
	if o.release != "" {
		all = append(all, contestant{"the release", func(o options) (*cluster, error) {
			o.binary = o.release
			return newOurs(o)
		}, 2})
	}
	results := make([][][]float64, len(all)) // by contestant and round
	for turn := range o.rateRounds * len(all) {
		who := (turn + turn/len(all)) % len(all)
		fmt.Fprintf(progress, "\r\033[Kround %d of %d: %s", turn/len(all)+1, o.rateRounds, all[who].name)
		if err := with(ctx, o, all[who].prepare, func(c *cluster) error {
			values, err := measureRates(ctx, o, c, all[who].tls)
			results[who] = append(results[who], values)
			return err
		}); err != nil {
			return fmt.Errorf("%s: %w", all[who].name, err)
		}
	}
	fmt.Fprint(progress, "\r\033[K")
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "\n\t\tmedian\t%s in relation: median of the rounds (range)\n", names[0])
	for i, figure := range figures {
		for who, c := range all {
			var values, ratios []float64
			for round, measured := range results[who] {
				values, ratios = append(values, measured[i]), append(ratios, results[0][round][i]/measured[i])
			}
			fmt.Fprintf(w, "%s\t%s\t%.*f\t%.2f (%.2f-%.2f)\n", figure.name, c.name, figure.decimals, turns.Median(values),
				turns.Median(ratios), slices.Min(ratios), slices.Max(ratios))
		}
	}
	return w.Flush()
}

// measureRates returns the figures of a new cluster.
func measureRates(ctx context.Context, o options, c *cluster, tls int) ([]float64, error) {
	if _, err := c.settleWith(ctx, tls); err != nil {
		return nil, err
	}
	if err := sleep(ctx, restFor); err != nil {
		return nil, err
	}
	before, _ := c.use()
	began := time.Now()
	if err := sleep(ctx, o.idle); err != nil {
		return nil, err
	}
	after, megabytes := c.use()
	cores := (after - before) / time.Since(began).Seconds()
	server, err := c.settleWith(ctx, tls)
	if server.Bin = o.bin; err == nil {
		err = server.Fill(ctx, o.scale)
	}
	if err == nil {
		server, err = c.settleWith(ctx, tls)
	}
	if server.Bin = o.bin; err != nil {
		return nil, err
	}
	rates, err := server.Rates(ctx, []int{1, 16}, o.length)
	return append([]float64{cores, megabytes}, rates...), err
}

// settleWith is settle for a cluster in which a number of WAL senders have TLS.
func (c *cluster) settleWith(ctx context.Context, tls int) (server pgbench.Server, err error) {
	err = c.retry(ctx, func(ctx context.Context) error {
		primary, err := c.settle(ctx)
		if err != nil {
			return err
		}
		server = pgbench.Server{Socket: primary.PostgresDir(), Port: primary.PostgresPort()}
		rows, err := query(ctx, primary, `SELECT FROM pg_stat_replication JOIN pg_stat_ssl USING (pid)
			WHERE ssl AND state = 'streaming'`)
		if err == nil && len(rows) != tls {
			err = fmt.Errorf("%d WAL senders have TLS, want %d", len(rows), tls)
		}
		return err
	})
	return server, err
}

// use returns the CPU seconds that the managers, etcd and the servers have used, with all their children. It also
// returns their memory, in which a shared page counts once.
func (c *cluster) use() (seconds, megabytes float64) {
	var pids []string
	for _, n := range c.Nodes() {
		lock, _ := os.ReadFile(filepath.Join(n.PostgresDir(), "data", "postmaster.pid")) // settle has seen it run
		server, _, _ := strings.Cut(string(lock), "\n")
		if pids = append(pids, strconv.Itoa(c.PID(n.ID)), server); c.etcd != nil {
			pids = append(pids, strconv.Itoa(c.etcd.PID(n.ID)))
		}
	}
	read := func(path string) string { text, _ := os.ReadFile(path); return string(text) } // a process may end
	for i := 0; i < len(pids); i++ {
		if slices.Contains(pids[:i], pids[i]) {
			continue
		}
		proc := "/proc/" + pids[i]
		_, stat, _ := strings.Cut(read(proc+"/stat"), ") ")
		const timesFrom, timesTo = 11, 15 // its own, and those of the children that have ended
		if fields := strings.Fields(stat); len(fields) > timesTo {
			for _, field := range fields[timesFrom:timesTo] {
				ticks, _ := strconv.ParseFloat(field, 64)
				seconds += ticks / ticksPerSecond
			}
		}
		var kilobytes float64
		_, pss, _ := strings.Cut(read(proc+"/smaps_rollup"), "\nPss:")
		_, _ = fmt.Sscan(pss, &kilobytes)
		megabytes += kilobytes / 1024
		threads, _ := filepath.Glob(proc + "/task/*/children") // the pattern is valid
		for _, children := range threads {
			pids = append(pids, strings.Fields(read(children))...)
		}
	}
	return seconds, megabytes
}
