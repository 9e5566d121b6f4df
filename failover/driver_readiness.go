package failover

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/aiondb/aiondb-ha/election"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/protocol"
)

// alwaysReady is the Readiness of a driver that was given none.
type alwaysReady struct{}

func (alwaysReady) Obstacle(protocol.NodeID) string                { return "" }
func (alwaysReady) Refresh(context.Context, protocol.NodeID) error { return nil }

// unreadyError lists the candidates that answer and are not ready.
type unreadyError string

func (e unreadyError) Error() string { return ErrNoSuccessor.Error() + string(e) }

func (unreadyError) Unwrap() error { return ErrNoSuccessor }

// notReady returns one item of an unreadyError.
func notReady(id protocol.NodeID, obstacle string) string {
	return fmt.Sprintf("; node %d is not ready: %s", id, obstacle)
}

// ready returns those of the nodes that are reachable and have reported no obstacle.
func (d *Driver) ready(nodes []protocol.NodeID) []protocol.NodeID {
	reachable := d.reachable()
	return slices.DeleteFunc(slices.Clone(nodes), func(id protocol.NodeID) bool {
		return !slices.Contains(reachable, id) || d.cfg.Readiness.Obstacle(id) != ""
	})
}

// surveyed is what a node has answered about its position and its readiness.
type surveyed struct {
	node     protocol.NodeID
	position protocol.Position
	obstacle string
	err      error
}

// survey asks nodes for their positions and their readiness. The best position comes first, the failures last.
func (d *Driver) survey(ctx context.Context, nodes []protocol.NodeID) []surveyed {
	ctx, cancel := context.WithTimeout(ctx, d.times.Load().BallotTimeout)
	defer cancel()
	answers, unrefreshed := make([]surveyed, len(nodes)), make([]error, len(nodes))
	var asked sync.WaitGroup
	for i, id := range nodes {
		asked.Go(func() { answers[i].position, answers[i].err = d.positionOf(ctx, id) })
		asked.Go(func() { unrefreshed[i] = d.cfg.Readiness.Refresh(ctx, id) })
	}
	asked.Wait()
	for i, id := range nodes {
		answers[i].node, answers[i].obstacle = id, d.cfg.Readiness.Obstacle(id)
		if unrefreshed[i] != nil {
			answers[i].obstacle = "it has not reported its readiness"
		}
	}
	slices.SortFunc(answers, func(a, b surveyed) int {
		switch {
		case a.err == nil && b.err != nil:
			return -1
		case a.err != nil && b.err == nil:
			return 1
		}
		return cmp.Or(b.position.Compare(a.position), cmp.Compare(a.node, b.node))
	})
	return answers
}

// surveysPerBallot divides the ballot timeout into the time that a failover may spend on finding a ready node.
const surveysPerBallot = 4

// weighReadiness adds to in which nodes would serve sooner or later than this one. A ready node sends no message
// for that, and neither does one that knows of no ready node.
func (d *Driver) weighReadiness(ctx context.Context, in *machine.Prepared) {
	if in.Previous == protocol.NoNode || in.Previous == d.cfg.Local {
		return // a new cluster has no ready node, and a primary that only begins a new epoch stays
	}
	others := slices.DeleteFunc(slices.Clone(in.Voters), func(id protocol.NodeID) bool {
		return id == d.cfg.Local || id == in.Previous || !slices.Contains(in.Reachable, id)
	})
	ready, needed := d.ready(others), election.Quorum(len(in.Voters))
	if in.Obstacle = d.cfg.Readiness.Obstacle(d.cfg.Local); in.Obstacle == "" {
		if 1+len(ready) >= needed { // otherwise the ballot would wait for grants that do not come
			in.Unready = slices.DeleteFunc(slices.Clone(in.Voters), func(id protocol.NodeID) bool {
				return id == d.cfg.Local || d.cfg.Readiness.Obstacle(id) == ""
			})
		}
		return
	}
	candidates := slices.DeleteFunc(d.candidates(), func(id protocol.NodeID) bool { return !slices.Contains(ready, id) })
	if len(candidates) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, d.times.Load().BallotTimeout/surveysPerBallot)
	defer cancel()
	answers := append(d.survey(ctx, others), surveyed{node: d.cfg.Local, position: in.Position})
	for _, a := range answers {
		if a.err == nil && a.obstacle == "" && slices.Contains(candidates, a.node) && grants(answers, a.position) >= needed {
			in.Sooner = a.node
			return
		}
	}
}

// grants returns how many of the nodes would grant the ballot of a candidate at a position.
func grants(answers []surveyed, candidate protocol.Position) (count int) {
	for _, a := range answers {
		if a.err == nil && a.position.Compare(candidate) <= 0 {
			count++
		}
	}
	return count
}
