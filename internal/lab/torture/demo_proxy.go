package torture

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/proxy"
	"github.com/aiondb/aiondb-ha/internal/term"
)

const (
	// proxiedRole names the role and the table of the client behind the proxy.
	proxiedRole = "proxied"
	// proxiedPace is the time between two of its transactions.
	proxiedPace = 5 * time.Millisecond
	// proxiedCommits is how many of them the demo waits for, before and after the switchover.
	proxiedCommits = 10
)

// proxiedClient commits transactions through a proxy, and counts its errors.
type proxiedClient struct {
	commits, errors atomic.Int64
}

// handOverWithProxy is handOver. With PostgreSQL, a client behind the proxy shows what an application notices of it.
func (d *demo) handOverWithProxy(ctx context.Context) error {
	if d.cfg.Cluster.Engine.Name != engines.Postgres.Name {
		return d.handOver(ctx)
	}
	password := rand.Text()
	if err := d.createProxiedRole(ctx, password); err != nil {
		return fmt.Errorf("create a role for the proxy's client: %w", err)
	}
	cfg := proxy.Config{CustomVariables: []string{}} // the client sets none, so it moves without the guard too
	for _, n := range d.cluster.Nodes() {
		cfg.Nodes = append(cfg.Nodes, d.cluster.API(n.ID))
	}
	p, err := proxy.New(cfg)
	if err != nil {
		return err
	}
	l, err := proxy.Listen("127.0.0.1:0")
	if err != nil {
		return fmt.Errorf("open a port for the proxy: %w", err)
	}
	var client proxiedClient
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	running.Go(func() { _ = p.Serve(ctx, l) }) // it accepts every loopback address
	running.Go(func() {
		client.run(ctx, fmt.Sprintf("postgres://%s:%s@%s/postgres?sslmode=disable", proxiedRole, password, l.Addr()))
	})
	for _, step := range []func(context.Context) error{client.await, d.handOver, client.await} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	failed := int(client.errors.Load())
	d.verdict.ProxyErrors = &failed
	d.detail(d.Bold("proxy"), "a client behind the proxy saw %s errors in %s transactions",
		zeroIsGood(d.Style, failed), term.Count(int(client.commits.Load())+failed))
	return nil
}

func (d *demo) createProxiedRole(ctx context.Context, password string) error {
	primary, err := d.primary(ctx)
	if err != nil {
		return err
	}
	conn, err := d.cluster.Node(primary.NodeID).ConnectPostgres(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.Query(ctx, fmt.Sprintf("CREATE ROLE %s LOGIN PASSWORD '%s'; CREATE TABLE %[1]s (at timestamptz); "+
		"GRANT INSERT ON %[1]s TO %[1]s", proxiedRole, password))
	return err
}

// run commits until ctx ends. After an error it connects again.
func (c *proxiedClient) run(ctx context.Context, url string) {
	tick := time.NewTicker(proxiedPace)
	defer tick.Stop()
	for ; ctx.Err() == nil; <-tick.C {
		conn, err := pgconn.Connect(ctx, url)
		for ; err == nil; <-tick.C {
			for _, sql := range []string{"BEGIN", "INSERT INTO " + proxiedRole + " VALUES (now())", "COMMIT"} {
				if err == nil {
					err = conn.Exec(ctx, sql).Close()
				}
			}
			if err == nil {
				c.commits.Add(1)
			}
		}
		if conn != nil {
			_ = conn.Close(ctx) // it has failed already
		}
		c.errors.Add(1)
	}
}

// await waits for further commits.
func (c *proxiedClient) await(ctx context.Context) error {
	tick := time.NewTicker(proxiedPace)
	defer tick.Stop()
	for want := c.commits.Load() + proxiedCommits; c.commits.Load() < want; <-tick.C {
		if ctx.Err() != nil {
			return errors.New("the client behind the proxy commits nothing")
		}
	}
	return nil
}
