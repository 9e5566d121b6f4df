//go:build linux

// Command patroni compares aiondb-ha with Patroni and etcd, each with three PostgreSQL servers on this machine.
// Both get the same clients, faults and pgbench. One of them runs at a time, and they take turns. It needs Linux.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/bench/pgbench"
	"github.com/aiondb/aiondb-ha/bench/turns"
	"github.com/aiondb/aiondb-ha/internal/lab/haproxy"
	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/internal/lab/network"
	"github.com/aiondb/aiondb-ha/postgres"
)

type options struct {
	binary, patroni, etcd string
	bin                   string // PostgreSQL's programs
	balancer              string
	startTimeoutS         int
	scale, rounds         int
	length, idle          time.Duration
	switchovers           int
	examples              io.Writer // gets an error of each switchover in which a write has failed
	onlyErrors, onlyRates bool
	onlyTLS               bool
	release               string
	rateRounds            int
	layout                layout.Layout
	net                   *network.Network // nil without a layout
}

var (
	names    = [2]string{"aiondb-ha", "Patroni"}
	starters = [2]func(options) (*cluster, error){newOurs, func(o options) (*cluster, error) {
		return newPatroni(o, false)
	}}
)

func main() { turns.Main("bench/patroni", execute) }

func execute(ctx context.Context, args []string, out, progress io.Writer) error {
	o := options{examples: out}
	flags := flag.NewFlagSet("patroni", flag.ContinueOnError)
	flags.SetOutput(progress)
	flags.StringVar(&o.binary, "binary", "../bin/aiondb-ha", "the `program` aiondb-ha")
	flags.StringVar(&o.patroni, "patroni", "patroni", "the `program` patroni, version 4 or later")
	flags.StringVar(&o.etcd, "etcd", "etcd", "the `program` etcd")
	flags.StringVar(&o.balancer, "haproxy-config", "../deploy/haproxy/haproxy.cfg", "the example `file` for HAProxy")
	flags.IntVar(&o.startTimeoutS, "primary-start-timeout", 0,
		"Patroni's setting, in `seconds`; with 0 it fails over at once, which is faster than a restart")
	flags.IntVar(&o.scale, "scale", 10, "pgbench's scale factor; 10 makes 150 MB of data")
	flags.IntVar(&o.rounds, "rounds", 3, "inject each fault this many times, and print the medians")
	flags.DurationVar(&o.length, "length", 3*time.Second, "the length of a run of pgbench, in whole seconds")
	flags.IntVar(&o.switchovers, "switchovers", 3, "count the clients' errors in this many switchovers of each round")
	flags.BoolVar(&o.onlyErrors, "only-errors", false, "count those errors, and leave out the other faults and pgbench")
	flags.IntVar(&o.rateRounds, "rate-rounds", 9, "measure pgbench and the idle cluster in this many new clusters of each")
	flags.BoolVar(&o.onlyRates, "only-rates", false, "measure pgbench and the idle clusters, and leave out the faults")
	flags.BoolVar(&o.onlyTLS, "only-tls", false, "leave out Patroni without TLS for those")
	flags.DurationVar(&o.idle, "idle", 10*time.Second, "how long the CPU time of an idle cluster is measured")
	flags.StringVar(&o.release, "release", "",
		"an earlier `program` aiondb-ha with direct streams, as one more contestant for those")
	flags.Func("layout", "place the machines in a `layout` such as regions, and measure a commit, a killed machine and "+
		"a switchover; needs root", func(name string) (err error) {
		if o.layout, err = layout.Named(name); err == nil && (!o.layout.Distant() || o.layout.Witness != 0) {
			err = errors.New("want a layout with distance, and without a witness")
		}
		return err
	})
	if err := flags.Parse(args); err != nil {
		return err
	}
	if o.layout.Distant() && !network.Isolated() {
		return runIsolated(ctx, args)
	}
	if min(o.rounds, o.rateRounds) < 1 || o.length < time.Second || o.scale < 1 {
		return fmt.Errorf("%d rounds of %v with scale %d: want at least 1 round of 1s with scale 1", o.rounds, o.length,
			o.scale)
	}
	if o.idle < time.Second {
		return fmt.Errorf("-idle %v: want at least 1s", o.idle)
	}
	if o.switchovers < 1 {
		return fmt.Errorf("%d switchovers: want at least 1", o.switchovers)
	}
	if err := o.findPrograms(ctx, out); err != nil {
		return err
	}
	if o.layout.Distant() {
		if err := o.buildNetwork(); err != nil {
			return err
		}
		return errors.Join(compareFaults(ctx, o, out, progress), o.net.Close())
	}
	if !o.onlyRates {
		if err := compareFaults(ctx, o, out, progress); err != nil || o.onlyErrors {
			return err
		}
	}
	return compareRates(ctx, o, out, progress)
}

func compareFaults(ctx context.Context, o options, out, progress io.Writer) error {
	var results table
	err := turns.Take(o.rounds, names, progress, func(who int) error {
		return with(ctx, o, starters[who], func(c *cluster) error {
			return injectAll(ctx, o, c, func(r row, value float64) { results.add(r, who, value) })
		})
	})
	if err != nil {
		return err
	}
	return results.print(out)
}

// with starts a new cluster for measure, and ends it.
func with(ctx context.Context, o options, prepare func(options) (*cluster, error), measure func(*cluster) error) error {
	c, err := prepare(o)
	if err != nil {
		return err
	}
	if err = c.StartAll(); err == nil {
		err = measure(c)
	}
	keep := err != nil && ctx.Err() == nil
	if c.close(keep); keep {
		return fmt.Errorf("%w; the logs are in %s", err, c.Dir())
	}
	return err
}

// findPrograms completes the paths of the programs, and prints their versions.
func (o *options) findPrograms(ctx context.Context, out io.Writer) (err error) {
	if o.bin, err = pgbench.Find(); err != nil {
		return err
	}
	balancer, err := haproxy.Find()
	if err != nil {
		return err
	}
	const pip = "run pip install 'patroni[etcd3,psycopg2-binary]>=4', or name the program with -patroni"
	for _, p := range []struct {
		path         *string
		flag, remedy string
	}{
		{&o.binary, "version", "run make build"},
		{&o.patroni, "--version", pip},
		{&o.etcd, "--version", "install it, in Debian the package etcd-server, or name the program with -etcd"},
		{new(filepath.Join(o.bin, "postgres")), "--version", "install PostgreSQL again"},
		{&balancer, "-v", "install HAProxy again"},
	} {
		text, err := exec.CommandContext(ctx, *p.path, p.flag).Output() //nolint:gosec // G204: the user names it
		if err != nil {
			return fmt.Errorf("%s: %w: %s", *p.path, err, p.remedy)
		}
		version, _, _ := strings.Cut(string(text), "\n")
		var major int
		if _, err := fmt.Sscanf(version, "patroni %d.", &major); err == nil && major < 4 {
			return fmt.Errorf("%s has no quorum commit: %s", version, pip)
		}
		fmt.Fprintln(out, version)
		if strings.ContainsRune(*p.path, os.PathSeparator) {
			if *p.path, err = filepath.Abs(*p.path); err != nil {
				return err
			}
		}
	}
	guard, err := postgres.FindGuard(o.bin)
	fmt.Fprintf(out, "aiondb_guard is installed: %t\n\n", guard != "")
	return err
}
