// Command postgres measures with pgbench what a node costs the PostgreSQL server beside it. It
// compares a cluster of aiondb-ha with the same three servers without it: the same settings, and the
// same number of replicas that must confirm a commit. One of them runs at a time, and they take turns.
// With -proxy it measures `aiondb-ha proxy` instead.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/aiondb/aiondb-ha/bench/pgbench"
	"github.com/aiondb/aiondb-ha/bench/turns"
	"github.com/aiondb/aiondb-ha/postgres"
)

// startTimeout limits the time to start a cluster, which copies its data twice the first time.
const startTimeout = 2 * time.Minute

// contestant is a cluster of three PostgreSQL servers.
type contestant interface {
	// start starts the servers, and returns the directory with the socket of the primary, and its port.
	start(ctx context.Context) (socket string, port int, err error)
	stop() error
	close()
}

type options struct {
	binary  string
	release string
	bin     string
	dir     string
	scale   int
	rounds  int
	length  time.Duration

	onlyFaults bool
	archive    bool
	proxy      bool
	balancer   string
}

func main() { turns.Main("bench/postgres", execute) }

func execute(ctx context.Context, args []string, out, progress io.Writer) (err error) {
	var o options
	flags := flag.NewFlagSet("postgres", flag.ContinueOnError)
	flags.SetOutput(progress)
	flags.StringVar(&o.binary, "binary", "../bin/aiondb-ha", "the `program` aiondb-ha")
	flags.StringVar(&o.release, "release", "", "compare with this `program` of an earlier release, also in failovers")
	flags.BoolVar(&o.archive, "archive", false, "with -release, let both clusters archive their WAL with cp")
	flags.BoolVar(&o.onlyFaults, "only-faults", false, "with -release, leave out pgbench")
	flags.BoolVar(&o.proxy, "proxy", false, "compare the proxy with HAProxy in pgbench -S, and measure its memory")
	flags.StringVar(&o.balancer, "haproxy-config", "../deploy/haproxy/haproxy.cfg", "the example `file` for HAProxy")
	flags.StringVar(&o.dir, "dir", "", "`directory` for the data of both, on the disk to measure "+
		"(default: the system's temporary directory)")
	flags.IntVar(&o.scale, "scale", 10, "pgbench's scale factor; 10 makes 150 MB of data")
	flags.IntVar(&o.rounds, "rounds", 5, "make each measurement this many times, and print the medians")
	flags.DurationVar(&o.length, "length", 10*time.Second, "the length of a measurement, in whole seconds")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if o.rounds < 1 || o.length < time.Second || o.scale < 1 {
		return fmt.Errorf("%d rounds of %v with scale %d: want at least 1 round of 1s with scale 1", o.rounds, o.length,
			o.scale)
	}
	if o.proxy && o.release != "" {
		return errors.New("give either -proxy or -release")
	}
	if o.bin, err = pgbench.Find(); err != nil {
		return err
	}
	guard, err := postgres.FindGuard(o.bin)
	if err != nil {
		return err
	}
	if guard == "" {
		fmt.Fprintln(out, "aiondb_guard is not installed, so its cost is not measured: see docs/postgresql/overview.md")
	}
	if o.dir, err = os.MkdirTemp(o.dir, "bench-pg-"); err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, os.RemoveAll(o.dir)) }()
	const enter = 0o711 // the user that runs PostgreSQL must be able to enter this directory
	if err := os.Chmod(o.dir, enter); err != nil {
		return err
	}
	if o.proxy {
		return measureProxy(ctx, o, out, progress)
	}
	if o.release != "" {
		return compareRelease(ctx, o, out, progress)
	}
	return compare(ctx, o, out, progress)
}

// compare makes all measurements with both clusters in turn, several times, and prints the medians.
func compare(ctx context.Context, o options, out, progress io.Writer) error {
	with, err := newCluster(o.binary, filepath.Join(o.dir, "ha"), nil)
	if err != nil {
		return err
	}
	defer with.close()
	without, err := newServers(o)
	if err != nil {
		return err
	}
	defer without.close()
	both, names := [2]contestant{with, without}, [2]string{"with aiondb-ha", "without"}
	clients := []int{1, 16}
	rates := make([][2][]float64, len(clients))
	began := [2]bool{}
	err = turns.Take(o.rounds, names, progress, func(who int) error {
		measured, err := measure(ctx, o, both[who], clients, !began[who])
		began[who] = true
		for i, rate := range measured {
			rates[i][who] = append(rates[i][who], rate)
		}
		return err
	})
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "%7s  %16s %16s %7s\n", "clients", names[0]+"/s", names[1]+"/s", "ratio")
	for i, n := range clients {
		a, b := turns.Median(rates[i][0]), turns.Median(rates[i][1])
		fmt.Fprintf(out, "%7d  %16.0f %16.0f %7.3f\n", n, a, b, a/b)
	}
	return nil
}

// measure starts a cluster and returns its transactions per second for each number of clients.
func measure(ctx context.Context, o options, c contestant, clients []int, first bool) (rates []float64, err error) {
	starting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	socket, port, err := c.start(starting)
	if err != nil {
		return nil, err
	}
	defer func() { err = cmp.Or(err, c.stop()) }()
	server := pgbench.Server{Bin: o.bin, Socket: socket, Port: port}
	if first {
		if err := server.Fill(ctx, o.scale); err != nil {
			return nil, err
		}
	}
	return server.Rates(ctx, clients, o.length)
}
