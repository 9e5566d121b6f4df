// Package playground lets people kill, freeze and revive the nodes of the demo. It serves the
// dashboard on a port of its own, so the page outlives every node, and no node has a route
// that ends a process.
package playground

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/overview"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Action is what a person does to a node.
type Action string

// The actions.
const (
	Kill   Action = "kill"
	Freeze Action = "freeze"
	Revive Action = "revive"
)

// The states of a node's process.
const (
	running = "running"
	frozen  = "frozen"
	dead    = "dead"
)

const (
	// checkEvery is the least time between two readings of the primary's data.
	checkEvery = 2 * time.Second
	// pausePerWrite lengthens that time, so that a demo that runs for hours stays light.
	pausePerWrite = 100 * time.Microsecond
	// checkTimeout limits one reading.
	checkTimeout = 10 * time.Second
	// maxFaults bounds the actions on the timeline, the latest ones.
	maxFaults = 100
)

type fault struct {
	AtMS   int64           `json:"at_ms"`
	Node   protocol.NodeID `json:"node"`
	Action Action          `json:"action"`
}

// Playground controls a cluster under load. It is safe for concurrent use.
type Playground struct {
	cluster *localcluster.Cluster
	load    *localcluster.Load
	tell    func(Action, protocol.NodeID)
	key     string // see newKey

	mu            sync.Mutex
	held          map[protocol.NodeID]Action // the nodes that stay down until Revive
	faults        []fault
	checked, lost int
	last          overview.Overview // shown while no node answers
}

// New returns a playground. It calls tell after each action.
func New(cluster *localcluster.Cluster, load *localcluster.Load, tell func(Action, protocol.NodeID)) *Playground {
	return &Playground{cluster: cluster, load: load, tell: tell, key: newKey(), held: map[protocol.NodeID]Action{}}
}

// Holds reports whether a node was killed or frozen here, and not revived.
func (p *Playground) Holds(id protocol.NodeID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.held[id] != ""
}

// Act does something to a node. protocol.NoNode means the primary, and for Revive all nodes.
func (p *Playground) Act(ctx context.Context, action Action, id protocol.NodeID) error {
	if id == protocol.NoNode && action != Revive {
		if id = p.overview(ctx).Status.Primary; id == protocol.NoNode {
			return errors.New("there is no primary: wait, or revive the nodes")
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	var errs []error
	for _, n := range p.cluster.Nodes() {
		if n.ID == id {
			return p.act(action, id)
		}
		if id == protocol.NoNode && p.state(n.ID) != running {
			errs = append(errs, p.act(action, n.ID))
		}
	}
	if id != protocol.NoNode {
		return fmt.Errorf("there is no node %s", id)
	}
	return errors.Join(errs...)
}

func (p *Playground) act(action Action, id protocol.NodeID) (err error) {
	at := time.Now()
	switch state := p.state(id); {
	case action == Kill && state != dead:
		err = p.cluster.Kill(id)
	case action == Freeze && state == running:
		err = p.cluster.Pause(id)
	case action == Revive && state == frozen:
		err = p.cluster.Resume(id)
	case action == Revive && state == dead:
		err = p.cluster.Start(id)
	default:
		err = fmt.Errorf("cannot %.20s node %s: it is %s", action, id, state)
	}
	if err != nil {
		return err
	}
	if p.held[id] = action; action == Revive {
		delete(p.held, id)
	}
	p.load.Mark(string(action), id)
	p.faults = append(p.faults[max(0, len(p.faults)+1-maxFaults):], fault{at.UnixMilli(), id, action})
	p.tell(action, id)
	return nil
}

// state returns the state of a node's process. The caller holds p.mu.
func (p *Playground) state(id protocol.NodeID) string {
	switch {
	case !p.cluster.Running(id):
		return dead
	case p.held[id] == Freeze:
		return frozen
	}
	return running
}

// Count returns the acknowledged writes, how many of them were looked for on a primary, and
// the most that a primary has ever lacked.
func (p *Playground) Count() (acked, checked, lost int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.load.Acked(), p.checked, p.lost
}

// check compares the clients' record with the data of the primary, until ctx ends.
func (p *Playground) check(ctx context.Context) {
	for ctx.Err() == nil {
		acks := p.load.Acks() // before the data, which must have them all
		limited, cancel := context.WithTimeout(ctx, checkTimeout)
		data, _, err := p.cluster.DumpPrimary(limited, max(p.load.Epoch(), 1)-1)
		cancel()
		if err == nil {
			lost := len(localcluster.LostWrites(acks, data, nil))
			p.mu.Lock()
			p.checked, p.lost = len(acks), max(p.lost, lost)
			p.mu.Unlock()
		}
		select {
		case <-time.After(checkEvery + time.Duration(len(acks))*pausePerWrite):
		case <-ctx.Done():
		}
	}
}
