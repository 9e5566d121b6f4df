package core

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/findings"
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
			return id == r.cfg.Local || !r.counts(id, r.lastSignOfLife(id))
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
	return r.distance(id).Answer() + pace.PatienceBrief
}

// sizer is implemented by Peers that can try a link with small packets and with large ones. Neither attempt needs more
// of the other node than its open port.
type sizer interface {
	TrySmall(context.Context, protocol.NodeID) error
	TryLarge(context.Context, protocol.NodeID) error
}

// watchPackets finds the links that drop large packets. It tries only those that fail otherwise, because reports and
// handshakes are large.
func (r *Reports) watchPackets() {
	link, tries := r.cfg.Peers.(sizer)
	var suspects []protocol.NodeID // of the last round, because one lost packet can look the same
	for tries && r.tick(dialInterval) {
		r.mu.Lock()
		closed, before := r.closed, r.narrow
		r.mu.Unlock()
		failing := slices.DeleteFunc(slices.Clone(r.cfg.Others()), func(id protocol.NodeID) bool {
			return !r.roster.lastContact(id).silent && !slices.Contains(closed, id) || r.roster.removed(id)
		})
		drops, _ := askAll(r.cfg.Local, failing, func(id protocol.NodeID) (bool, error) {
			return r.dropsLarge(link, id), nil
		})
		now := slices.DeleteFunc(failing, func(id protocol.NodeID) bool { return !drops[id] })
		isNew := func(id protocol.NodeID) bool { return !slices.Contains(suspects, id) }
		narrow := slices.DeleteFunc(slices.Clone(now), isNew)
		for _, id := range narrow {
			if !slices.Contains(before, id) {
				r.cfg.Logger.Warn(findings.BlackHole(r.cfg.Local, id).Text)
			}
		}
		r.mu.Lock()
		r.narrow, suspects = narrow, now
		r.mu.Unlock()
	}
}

// dropsLarge reports whether large packets to or from a node hang, while small ones pass before and afterwards.
func (r *Reports) dropsLarge(link sizer, id protocol.NodeID) bool {
	try := func(attempt func(context.Context, protocol.NodeID) error, limit time.Duration) (passes, hangs bool) {
		ctx, cancel := context.WithTimeout(r.life, limit)
		defer cancel()
		err := attempt(ctx, id)
		deadline, _ := ctx.Deadline()
		return err == nil, err != nil && !time.Now().Before(deadline)
	}
	began := time.Now()
	if passes, _ := try(link.TrySmall, r.dialTimeout(id)); !passes {
		return false
	}
	// Such a link may never have been measured. Both attempts take two round trips.
	if _, hangs := try(link.TryLarge, r.dialTimeout(id)+2*time.Since(began)); !hangs {
		return false
	}
	passes, _ := try(link.TrySmall, r.dialTimeout(id))
	return passes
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
	cause := "check the firewalls of the HA port"
	const narrow = "large packets are dropped"
	r.mu.Lock()
	for node, other := range r.others {
		if len(other.Closed) > 0 && r.counts(node, other.At) {
			if links[node] = other.Closed; slices.Contains(other.Narrow, id) {
				cause = narrow
			}
		}
	}
	if slices.Contains(r.narrow, id) || id == r.cfg.Local && len(r.narrow) > 0 {
		cause = narrow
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
		return fmt.Sprintf("new connections between it and the nodes %v fail; %s", nodes, cause)
	}
	return ""
}
