package localcluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// pollEvery is the time between two checks of a condition.
	pollEvery = 15 * time.Millisecond
	// slowPoll is what that time grows to in a long wait, which would otherwise take the processors from the nodes.
	slowPoll = 100 * time.Millisecond
	// pollTimeout limits the wait for a node's status: a paused node does not answer.
	pollTimeout = 400 * time.Millisecond
)

// Status is the status that a node reports.
type Status = api.Status

// Status returns the status of a node. It waits at most pollTimeout.
func (c *Cluster) Status(ctx context.Context, id protocol.NodeID) (Status, error) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	return c.API(id).Status(ctx)
}

// Switchover asks one node to make another one primary, or the best replica if to is
// protocol.NoNode.
func (c *Cluster) Switchover(ctx context.Context, via, to protocol.NodeID) error {
	_, err := c.API(via).Switchover(ctx, to)
	return err
}

// WaitPrimary waits until a node reports that it is primary in an epoch above after, and
// returns its status. It fails when ctx ends, or when a node that should run has ended.
func (c *Cluster) WaitPrimary(ctx context.Context, after protocol.Epoch) (Status, error) {
	var found Status
	err := c.Wait(ctx, "a primary", func(statuses []Status) bool {
		for _, s := range statuses {
			if s.Role == protocol.RolePrimary && s.Epoch > after && s.Epoch >= found.Epoch {
				found = s
			}
		}
		return found.NodeID != protocol.NoNode
	})
	return found, err
}

// WaitWhole waits until all running nodes follow one primary and have all data that the
// primary had when it was first seen. It returns the status of the primary.
func (c *Cluster) WaitWhole(ctx context.Context) (Status, error) {
	running := 0
	for _, n := range c.Nodes() {
		if c.Running(n.ID) {
			running++
		}
	}
	var primary Status
	goals := map[protocol.Epoch]protocol.Position{} // by epoch
	err := c.Wait(ctx, "every node to follow the primary", func(statuses []Status) bool {
		primary = Status{}
		for _, s := range statuses {
			if s.Role == protocol.RolePrimary && s.Epoch > primary.Epoch {
				primary = s
			}
		}
		if primary.NodeID == protocol.NoNode || len(statuses) < running {
			return false
		}
		if primary.Position.Timeline != primary.Epoch {
			return false // it was read before the promotion, and a log that is about to be cut could match it
		}
		if _, known := goals[primary.Epoch]; !known {
			goals[primary.Epoch] = primary.Position
		}
		goal := goals[primary.Epoch]
		for _, s := range statuses {
			follows := s.Role == protocol.RoleReplica && s.Primary == primary.NodeID
			if s.Role == protocol.RoleStandalone && s.Primary == primary.NodeID {
				continue // a witness has no data
			}
			// A log of sufficient length can still end in an old timeline, which is about to
			// be cut.
			hasAll := s.Position.LSN >= goal.LSN && s.Position.Compare(goal) >= 0
			if s.NodeID != primary.NodeID && !(follows && hasAll) {
				return false
			}
		}
		return true
	})
	return primary, err
}

// Wait polls the running nodes until condition returns true. The condition gets
// the status of every node that answered. what describes it in errors.
func (c *Cluster) Wait(ctx context.Context, what string, condition func([]Status) bool) error {
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	var last []Status
	for began := time.Now(); ; tick.Reset(min(pollEvery+time.Since(began)/20, slowPoll)) {
		statuses := c.statuses(ctx)
		if condition(statuses) {
			return nil
		}
		if ctx.Err() == nil {
			last = statuses
		}
		if exited := c.Exited(); exited != nil {
			return exited
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			err := context.Cause(ctx)
			if errors.Is(err, context.DeadlineExceeded) {
				return fmt.Errorf("waited too long for %s: %s", what, c.describe(last))
			}
			return fmt.Errorf("waiting for %s: %w", what, err)
		}
	}
}

// statuses asks all running nodes at once.
func (c *Cluster) statuses(ctx context.Context) []Status {
	nodes := c.Nodes()
	answers := make(chan Status, len(nodes))
	asked := 0
	for _, n := range nodes {
		if !c.Running(n.ID) {
			continue
		}
		asked++
		go func() {
			s, err := c.Status(ctx, n.ID)
			if err != nil {
				s = Status{}
			}
			answers <- s
		}()
	}
	var all []Status
	for range asked {
		if s := <-answers; s.NodeID != protocol.NoNode {
			all = append(all, s)
		}
	}
	return all
}

// describe summarises the last reported statuses of the nodes in one line.
func (c *Cluster) describe(statuses []Status) string {
	var parts []string
	for _, n := range c.Nodes() {
		text := "does not answer"
		if !c.Running(n.ID) {
			text = "does not run"
		}
		for _, s := range statuses {
			if s.NodeID == n.ID {
				text = fmt.Sprintf("%s in epoch %d at %s, primary %d, %s", s.Role, s.Epoch, s.Position, s.Primary, s.State)
				if s.Blocked != "" {
					text += " (" + s.Blocked + ")"
				}
			}
		}
		parts = append(parts, fmt.Sprintf("node %d %s", n.ID, text))
	}
	return strings.Join(parts, "; ")
}
