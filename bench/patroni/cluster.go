//go:build linux

package main

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// patience limits every wait.
	patience  = 2 * time.Minute
	pollEvery = 200 * time.Millisecond
)

// cluster has three PostgreSQL servers, each with a process that manages it: a node, or Patroni.
type cluster struct {
	*localcluster.Cluster
	etcd *localcluster.Cluster // nil for aiondb-ha
	// primary returns the primary if the managers could replace it by either replica, and otherwise an error.
	primary    func(context.Context) (protocol.NodeID, error)
	switchover func(ctx context.Context, from, to protocol.NodeID) error
}

// newOurs prepares a cluster of aiondb-ha with the default timeouts.
func newOurs(o options) (*cluster, error) {
	c, err := localcluster.New(o.placed(localcluster.Config{Binary: o.binary, Engine: engines.Postgres, Env: []string{
		"AIONDB_HA_HEALTH_CHECK_INTERVAL_MS=", "AIONDB_HA_HEALTH_CHECK_TIMEOUT_MS=", "AIONDB_HA_ELECTION_TIMEOUT_MS="}}))
	if err != nil {
		return nil, err
	}
	return &cluster{Cluster: c, switchover: c.Switchover, primary: func(ctx context.Context) (protocol.NodeID, error) {
		status, err := c.WaitWhole(ctx)
		return status.NodeID, err
	}}, nil
}

func (c *cluster) name() string {
	if c.etcd == nil {
		return names[0]
	}
	return names[1]
}

// settle waits until both replicas count for commits and have caught up. It returns the primary.
func (c *cluster) settle(ctx context.Context) (primary localcluster.Node, err error) {
	err = c.retry(ctx, func(ctx context.Context) error {
		id, err := c.primary(ctx)
		if err != nil {
			return err
		}
		primary = c.Node(id)
		rows, err := query(ctx, primary, `SELECT 1 FROM pg_stat_replication
			WHERE state = 'streaming' AND sync_state = 'quorum' AND sent_lsn - replay_lsn < 1e6`)
		if err == nil && len(rows) != len(c.Nodes())-1 {
			err = fmt.Errorf("%d replicas are ready for quorum commit", len(rows))
		}
		return err
	})
	return primary, err
}

// retry calls try until it succeeds, a process ends unexpectedly, or patience has passed.
func (c *cluster) retry(ctx context.Context, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		err := try(ctx)
		if exited := c.Exited(); exited != nil {
			return exited
		}
		if err == nil {
			return nil
		}
		if ended := sleep(ctx, pollEvery); ended != nil {
			return fmt.Errorf("%w: %w", ended, err)
		}
	}
}

// close ends all processes, and removes their files unless keep is set.
func (c *cluster) close(keep bool) {
	for _, n := range c.Nodes() { // each may have ended
		_ = c.Kill(n.ID)
		_ = c.SignalServer(n.ID, syscall.SIGCONT)
		_ = c.SignalServer(n.ID, syscall.SIGQUIT) // a server outlives Patroni
	}
	c.Shutdown(keep)
	if c.etcd != nil {
		c.etcd.Shutdown(false)
	}
}

// query runs statements as the superuser.
func query(ctx context.Context, n localcluster.Node, statements string) ([][]string, error) {
	conn, err := pgwire.Connect(ctx, n.PostgresDir(), n.PostgresPort(), postgres.AdminRole, "postgres")
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return conn.Query(ctx, statements)
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
