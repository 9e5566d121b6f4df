package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"path/filepath"
	"slices"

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
		"CREATE ROLE reader LOGIN PASSWORD '"+password+"' IN ROLE pg_read_all_data"); err != nil {
		return err
	}
	for _, sslmode := range []string{"disable", "require"} {
		if err := compareSelects(ctx, o, c.Cluster, password, sslmode, out, progress); err != nil {
			return err
		}
	}
	return measureMemory(ctx, o, c, password, out)
}

// compareSelects prints the rates of pgbench -S. Both programs run all the time, and their clients take turns.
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
	proxy, err := sidecar.Start(ctx, o.binary, sidecar.APIs(c), "--server", "sslmode="+sslmode)
	if err != nil {
		return err
	}
	defer proxy.Stop()
	names, urls := [2]string{"proxy", "HAProxy"}, [2]string{
		fmt.Sprintf(readerURL, password, proxy.Address, "disable"),
		fmt.Sprintf(readerURL, password, balancer.Primary, sslmode),
	}
	var rates [2][]float64
	// The first round is not counted: it fills the caches, and lets HAProxy find the primary.
	if err := turns.Take(1+o.rounds, names, progress, func(who int) error {
		rate, err := pgbench.Selects(ctx, o.bin, urls[who], selectClients, o.length)
		rates[who] = append(rates[who], rate)
		return err
	}); err != nil {
		return err
	}
	ours, theirs := rates[0][1:], rates[1][1:]
	ratios := make([]float64, o.rounds)
	for i := range ratios {
		ratios[i] = ours[i] / theirs[i]
	}
	slices.Sort(ratios)
	fmt.Fprintf(out, "%-22s %10s %10s %7s  (medians, and quartiles of the ratio)\n", "sslmode="+sslmode,
		names[0], names[1], "ratio")
	fmt.Fprintf(out, "%-22s %10.0f %10.0f %7.3f  (%.3f-%.3f)\n\n", fmt.Sprintf("pgbench -S -c %d, 1/s", selectClients),
		turns.Median(ours), turns.Median(theirs), turns.Median(ratios), ratios[o.rounds/4], ratios[o.rounds*3/4])
	return nil
}
