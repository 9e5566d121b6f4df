package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/protocol"
)

var errLeftCluster = errors.New("has left the cluster")

// attendOrder runs an order for a node until the limit, and only while that node is a member: the server of a removed
// one would wait for WAL in vain. Then the error is errLeftCluster.
func attendOrder(ctx context.Context, c *api.Client, node protocol.NodeID, limit time.Duration,
	order func(context.Context) error) error {
	if err := checkMember(ctx, c, node); err != nil {
		return err
	}
	running, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer time.AfterFunc(limit, func() {
		cancel(fmt.Errorf("it has not finished within %v, and may go on: see aiondb-ha status", limit))
	}).Stop()
	go func() {
		for {
			select {
			case <-running.Done():
				return
			case <-time.After(handoverPoll):
			}
			if err := checkMember(running, c, node); err != nil {
				cancel(err)
			}
		}
	}()
	if err := order(running); err != nil {
		return cmp.Or(context.Cause(running), checkMember(running, c, node), err)
	}
	return nil
}

// checkMember fails if a node, or the one that answers, is known to be outside the cluster.
func checkMember(ctx context.Context, c *api.Client, node protocol.NodeID) error {
	nodes, err := c.Nodes(ctx)
	s, unknown := c.Status(ctx)
	if _, outside := findings.Find(s.Findings, findings.NotJoined); outside {
		return fmt.Errorf("node %s takes no part in the cluster: repeat this command on another node", s.NodeID)
	}
	if cmp.Or(err, unknown) == nil && !slices.ContainsFunc(nodes, func(n api.NodeInfo) bool { return n.NodeID == node }) {
		return errLeftCluster
	}
	return nil
}
