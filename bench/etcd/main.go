// Command etcd compares the replicated state of aiondb-ha with etcd: writes and linearizable
// reads of small keys in clusters of three nodes on this machine. They take short turns at each measurement, so that
// other work on the machine affects both alike, and one is idle while the other is measured. Each is used through its
// own Go client, aiondb-ha by HTTP and etcd by gRPC, and through a plain HTTP client.
// All clients are connected to the leader.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/bench/turns"
)

const (
	keys     = 1000
	valueLen = 128
	// startTimeout limits the time to start a cluster.
	startTimeout = time.Minute
	// callTimeout limits a single read or write.
	callTimeout = 10 * time.Second
)

// clientCounts lists the numbers of concurrent clients.
var clientCounts = []int{1, 16, 64}

// client writes and reads keys.
type client interface {
	put(ctx context.Context, key string, value []byte) error
	get(ctx context.Context, key string) error
}

// store is a running cluster with its own Go client.
type store interface {
	client
	plain() client
	close()
}

// The kinds of clients.
const (
	goClient = iota
	plainClient
)

type options struct {
	binary string
	etcd   string
	dir    string
	rounds int
	length time.Duration
}

func main() { turns.Main("bench/etcd", execute) }

func execute(ctx context.Context, args []string, out, progress io.Writer) (err error) {
	var o options
	flags := flag.NewFlagSet("etcd", flag.ContinueOnError)
	flags.SetOutput(progress)
	flags.StringVar(&o.binary, "binary", "../bin/aiondb-ha", "the `program` aiondb-ha")
	flags.StringVar(&o.etcd, "etcd", "etcd", "the `program` etcd")
	flags.StringVar(&o.dir, "dir", "", "`directory` for the data of both, on the disk to measure "+
		"(default: the system's temporary directory)")
	flags.IntVar(&o.rounds, "rounds", 15, "make each measurement this many times, and print the medians")
	flags.DurationVar(&o.length, "length", 250*time.Millisecond, "the length of a measurement")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if o.rounds < 1 || o.length <= 0 {
		return fmt.Errorf("%d rounds of %v: want at least one round, longer than 0", o.rounds, o.length)
	}
	if o.dir, err = os.MkdirTemp(o.dir, "bench-etcd-"); err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, os.RemoveAll(o.dir)) }()
	return compare(ctx, o, out, progress)
}

// measurement is a kind of request and a number of concurrent clients.
type measurement struct {
	name    string
	clients int
	do      func(ctx context.Context, c client, key string) error
}

func measurements() (all []measurement) {
	var writes atomic.Int64 // every value is new, because aiondb-ha has less to do for an unchanged one
	for _, clients := range clientCounts {
		all = append(all, measurement{"write", clients, func(ctx context.Context, c client, key string) error {
			return c.put(ctx, key, fmt.Appendf(nil, "%0*d", valueLen, writes.Add(1)))
		}})
	}
	for _, clients := range clientCounts {
		all = append(all, measurement{"read", clients, func(ctx context.Context, c client, key string) error {
			return c.get(ctx, key)
		}})
	}
	return all
}

// compare makes all measurements with both stores in turn, several times, and prints the medians.
func compare(ctx context.Context, o options, out, progress io.Writer) error {
	all := measurements()
	var clients [2][2]client // by contestant and kind
	for who, start := range []func(context.Context, options) (store, error){startOurs, startEtcd} {
		starting, cancel := context.WithTimeout(ctx, startTimeout)
		s, err := start(starting, o)
		cancel()
		if err != nil {
			return err
		}
		defer s.close()
		// The keys exist before the first read.
		if r := run(ctx, s, all[1], startTimeout, keys); r.err != nil {
			return r.err
		}
		clients[who] = [2]client{goClient: s, plainClient: s.plain()}
	}
	results := make([][2][2][]result, len(all)) // by measurement, contestant, kind of client and round
	for i, m := range all {
		if err := turns.Take(o.rounds, [2]string{"aiondb-ha", "etcd"}, progress, func(who int) (err error) {
			for kind, c := range clients[who] {
				r := run(ctx, c, m, o.length, math.MaxInt)
				results[i][who][kind], err = append(results[i][who][kind], r), cmp.Or(err, r.err)
			}
			return err
		}); err != nil {
			return err
		}
	}
	for _, table := range []struct {
		title      string
		ours, etcd int
	}{
		{"Each with its own Go client", goClient, goClient},
		{"Both with plain HTTP, one request a call", plainClient, plainClient},
		{"aiondb-ha with plain HTTP, etcd with its gRPC client", plainClient, goClient},
	} {
		fmt.Fprintf(out, "\n%s\n%-6s %7s  %12s %12s %6s %12s  %10s %10s\n", table.title,
			"", "clients", "aiondb-ha/s", "etcd/s", "ratio", "quartiles", "p99", "etcd's p99")
		for i, m := range all {
			printRow(out, m, results[i][0][table.ours], results[i][1][table.etcd])
		}
	}
	return nil
}

// printRow prints the medians of a measurement, and the quartiles of the ratios of the rounds.
func printRow(out io.Writer, m measurement, ours, etcd []result) {
	rate, p99 := func(r result) float64 { return r.rate }, func(r result) float64 { return r.p99.Seconds() * 1000 }
	ratios := make([]float64, len(ours))
	for round := range ours {
		ratios[round] = ours[round].rate / etcd[round].rate
	}
	slices.Sort(ratios)
	fmt.Fprintf(out, "%-6s %7d  %12.0f %12.0f %5.2f× %4.2f to %4.2f  %7.2f ms %7.2f ms\n", m.name, m.clients,
		median(ours, rate), median(etcd, rate), turns.Median(ratios), ratios[len(ratios)/4], ratios[len(ratios)*3/4],
		median(ours, p99), median(etcd, p99))
}

type result struct {
	rate float64 // per second
	p99  time.Duration
	err  error
}

// run makes requests from all clients, until the time or the number of requests has run out.
func run(ctx context.Context, c client, m measurement, length time.Duration, requests int) result {
	var (
		mu     sync.Mutex
		next   int
		failed error
		times  []time.Duration
		all    sync.WaitGroup
	)
	start := time.Now()
	for range m.clients {
		all.Go(func() {
			var own []time.Duration
			for {
				mu.Lock()
				n, stop := next, failed != nil || next >= requests || time.Since(start) >= length
				next++
				mu.Unlock()
				if stop {
					break
				}
				begin := time.Now()
				call, cancel := context.WithTimeout(ctx, callTimeout)
				err := m.do(call, c, key(n))
				cancel()
				own = append(own, time.Since(begin))
				if err != nil {
					mu.Lock()
					failed = err
					mu.Unlock()
					break
				}
			}
			mu.Lock()
			times = append(times, own...)
			mu.Unlock()
		})
	}
	all.Wait()
	slices.Sort(times)
	r := result{rate: float64(len(times)) / time.Since(start).Seconds(), err: failed}
	if len(times) > 0 {
		r.p99 = times[len(times)*99/100]
	}
	return r
}

func key(n int) string { return fmt.Sprintf("bench/%04d", n%keys) }

func median(results []result, of func(result) float64) float64 {
	var values []float64
	for _, r := range results {
		values = append(values, of(r))
	}
	return turns.Median(values)
}
