package core

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// A node opens a new connection to each other voter every dialInterval, and every redialInterval to one that
	// has not accepted the last.
	dialInterval   = 2 * pace.PollSlow
	redialInterval = pace.Poll
)

// watchLinks finds the voters that live but accept no new connection from this node.
func (r *Reports) watchLinks() {
	dials := map[protocol.NodeID]plan.Dials{}
	var round time.Time // when all were last dialed
	for wait := dialInterval; r.cfg.Dial != nil && r.tick(wait); {
		living := slices.DeleteFunc(slices.Clone(r.raft.Voters()), func(id protocol.NodeID) bool {
			return id == r.cfg.Local || time.Since(r.lastSignOfLife(id)) > maxReadinessAge
		})
		maps.DeleteFunc(dials, func(id protocol.NodeID, _ plan.Dials) bool { return !slices.Contains(living, id) })
		due := slices.Clone(living)
		if time.Since(round) > dialInterval-redialInterval/2 { // ticks come a little late
			round = time.Now()
		} else {
			due = slices.DeleteFunc(due, func(id protocol.NodeID) bool { d := dials[id]; return !d.Failing() })
		}
		connected, _ := askAll(r.cfg.Local, due, func(id protocol.NodeID) (bool, error) {
			ctx, cancel := context.WithTimeout(r.life, r.dialTimeout(id))
			defer cancel()
			return true, r.cfg.Dial(ctx, id)
		})
		var closed []protocol.NodeID
		wait = dialInterval
		for _, id := range due { // the others have accepted the last connection
			d := dials[id]
			d.Observe(time.Now(), connected[id], r.lastSignOfLife(id))
			if dials[id] = d; d.Failing() {
				wait = redialInterval
			}
			if d.Closed() {
				closed = append(closed, id)
			}
		}
		r.mu.Lock()
		r.closed = closed
		r.mu.Unlock()
	}
}

// dialTimeout returns how long an attempt may take, with time for one lost packet.
func (r *Reports) dialTimeout(id protocol.NodeID) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	distance := pace.Near
	if other := r.others[id]; other != nil {
		distance = pace.Distance(other.roundTrip)
	}
	return distance.Answer() + pace.PatienceBrief
}

// lastSignOfLife returns when the last report or heartbeat of another node has arrived.
func (r *Reports) lastSignOfLife(id protocol.NodeID) time.Time {
	var last time.Time
	for _, s := range r.health.nodes() {
		if s.Node == id {
			last = s.LastSeen
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if other := r.others[id]; other != nil && other.At.After(last) {
		return other.At
	}
	return last
}

// shutOut returns the obstacle of a node that lacks new connections with too many voters, "" if it has enough.
// Another node counts as hearing none, because this is asked only if its report does not arrive.
func (r *Reports) shutOut(id protocol.NodeID) string {
	links := plan.ClosedLinks{}
	var hears []protocol.NodeID
	r.mu.Lock()
	for node, other := range r.others {
		if len(other.Closed) > 0 && time.Since(other.At) <= maxReadinessAge {
			links[node] = other.Closed
		}
	}
	if len(r.closed) > 0 {
		links[r.cfg.Local] = r.closed
	}
	if id == r.cfg.Local {
		hears = r.heard()
	}
	r.mu.Unlock()
	if len(links) == 0 {
		return ""
	}
	if nodes := links.ShutOut(id, r.raft.Voters(), hears); nodes != nil {
		return fmt.Sprintf("new connections between it and the nodes %v fail; check the firewalls of the HA port", nodes)
	}
	return ""
}
