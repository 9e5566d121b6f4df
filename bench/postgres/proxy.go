package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/bench/pgbench"
	"github.com/aiondb/aiondb-ha/bench/sidecar"
	"github.com/aiondb/aiondb-ha/bench/turns"
	"github.com/aiondb/aiondb-ha/internal/lab/haproxy"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

const (
	selectClients = 16
	// readerURL takes the password, the address and the sslmode.
	readerURL = "postgres://reader:%s@%s/postgres?sslmode=%s"
)

// measureProxy compares the proxy with HAProxy in front of one cluster, and then measures the proxy's memory.
func measureProxy(ctx context.Context, o options, out, progress io.Writer) error {
	c, err := newCluster(o.binary, filepath.Join(o.dir, "ha"), patientTiming)
	if err != nil {
		return err
	}
	defer c.close()
	starting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	socket, port, err := c.start(starting)
	if err != nil {
		return err
	}
	server, password := pgbench.Server{Bin: o.bin, Socket: socket, Port: port}, rand.Text()
	if err := server.Fill(ctx, o.scale); err != nil {
		return err
	}
	// The replicas replay the new tables before the first round.
	if err := server.Execute(ctx, "CHECKPOINT", "SET synchronous_commit = remote_apply",
		"CREATE ROLE reader LOGIN PASSWORD '"+password+"' IN ROLE pg_read_all_data",
		"GRANT INSERT ON pgbench_history TO reader"); err != nil {
		return err
	}
	for _, sslmode := range []string{"disable", "require"} {
		if err := compareSelects(ctx, o, c.Cluster, password, sslmode, out, progress); err != nil {
			return err
		}
	}
	return measureMemory(ctx, o, c, password, out)
}

// compareSelects prints the rates of pgbench -S. All programs run all the time, and their clients take turns.
// The server sees sslmode either way: from the proxy, whose clients use no TLS, or from the clients of HAProxy.
func compareSelects(ctx context.Context, o options, c *localcluster.Cluster, password, sslmode string,
	out, progress io.Writer) error {
	var servers []haproxy.Server
	for _, n := range c.Nodes() {
		servers = append(servers, haproxy.Server{Data: n.WALAddr, Probe: n.APIAddr})
	}
	balancer, err := haproxy.Start(o.balancer, c.Dir(), servers)
	if err != nil {
		return err
	}
	defer balancer.Stop()
	var proxies [2]*sidecar.Proxy // the second has the option
	for i, option := range []string{"--read-your-writes=false", "--read-your-writes"} {
		if proxies[i], err = sidecar.StartWithReads(ctx, o.binary, c, "--server", "sslmode="+sslmode, option); err != nil {
			return err
		}
		defer proxies[i].Stop()
	}
	plain, strict := proxies[0], proxies[1]
	local := func(address string) string { return fmt.Sprintf(readerURL, password, address, "disable") }
	balanced := func(address string) string { return fmt.Sprintf(readerURL, password, address, sslmode) }
	against, option := [2]string{"proxy", "HAProxy"}, [2]string{"option", "without"}
	reads := [2]string{local(strict.Reads), local(plain.Reads)}
	writes := [2]string{local(strict.Address), local(plain.Address)}
	fmt.Fprintf(out, "pgbench -S with sslmode=%s, 1/s (medians, and quartiles of the ratio)\n", sslmode)
	for _, row := range []selects{
		{"primary", against, selectClients, [2]string{local(plain.Address), balanced(balancer.Primary)}, [2]string{}},
		{"replicas", against, selectClients, [2]string{local(plain.Reads), balanced(balancer.Replicas)}, [2]string{}},
		{"--read-your-writes", option, selectClients, reads, [2]string{}},
		{"the same beside writes", option, selectClients, reads, writes},
		{"the same beside writes", option, 1, reads, writes},
	} {
		if err := row.compare(ctx, o, out, progress); err != nil {
			return err
		}
	}
	fmt.Fprintln(out)
	return nil
}

// selects is a comparison of two ways to the servers.
type selects struct {
	what    string
	names   [2]string
	clients int
	urls    [2]string
	writers [2]string // where one more client commits without a pause meanwhile; "": none does
}

func (s selects) compare(ctx context.Context, o options, out, progress io.Writer) error {
	var rates [2][]float64
	// The first round is not counted: it fills the caches, and lets HAProxy find the servers.
	if err := turns.Take(1+o.rounds, s.names, progress, func(who int) error {
		done, written := make(chan struct{}), make(chan error, 1)
		go func() { written <- commitUntil(ctx, s.writers[who], done) }()
		rate, err := pgbench.Selects(ctx, o.bin, s.urls[who], s.clients, o.length)
		rates[who] = append(rates[who], rate)
		close(done)
		return errors.Join(err, <-written)
	}); err != nil {
		return err
	}
	ours, theirs := rates[0][1:], rates[1][1:]
	ratios := make([]float64, o.rounds)
	for i := range ratios {
		ratios[i] = ours[i] / theirs[i]
	}
	slices.Sort(ratios)
	fmt.Fprintf(out, "%-23s -c %-2d %7s %7.0f %7s %7.0f  %.3f (%.3f-%.3f)\n", s.what, s.clients, s.names[0],
		turns.Median(ours), s.names[1], turns.Median(theirs), turns.Median(ratios), ratios[o.rounds/4], ratios[o.rounds*3/4])
	return nil
}

// commitUntil inserts one row after the other, unless url is "".
func commitUntil(ctx context.Context, url string, done <-chan struct{}) error {
	if url == "" {
		return nil
	}
	conn, err := pgconn.Connect(ctx, url)
	if err != nil {
		return err
	}
	for err == nil {
		select {
		case <-done:
			return conn.Close(ctx)
		default:
			err = conn.Exec(ctx, "INSERT INTO pgbench_history (tid) VALUES (1)").Close()
		}
	}
	return errors.Join(err, conn.Close(ctx))
}
