package upgrade

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/aiondb/aiondb-ha/protocol"
)

// View is what a node knows at one moment. It may be out of date, but never older than an earlier one of that node.
type View struct {
	Order // the last one; zero: there was none
	Local protocol.NodeID
	Leads bool // this node is Raft's leader
	// Serves means that this node is the primary of the last promotion.
	Serves      bool
	Last        protocol.Fork // the last promotion
	Established protocol.Epoch
	Database    string               // the identity of the cluster's database
	Quorum      protocol.WriteQuorum // of a primary that is promoted now
	Members     []protocol.NodeID    // those with data, with or without a vote
	Silent      []protocol.NodeID    // those of them that have not answered for a while
	Unready     []protocol.NodeID    // those that could not take over soon
	Paused      bool                 // failover is paused, so only the last primary may be promoted
	Drained     []protocol.NodeID    // the nodes in maintenance, which may not
	// Did is the last task that this node has completed for Order, since its start.
	Did Task
}

const primaryChanged = "the primary has changed meanwhile"

// Accept returns the order for a request. It is the present one if that is for the same request, and is under way or
// done: so a repeated command resumes.
func (v View) Accept(r Request) (Order, error) {
	unfinished := func(id protocol.NodeID) bool { stage := v.node(id).Stage; return stage != "" && stage != Finished }
	switch late := slices.IndexFunc(v.Members, unfinished); {
	case r.Version <= 0:
		return Order{}, errors.New("name the new major version, such as 18")
	case !v.Ended() && v.Request == r, v.Replaces() && v.Version == r.Version && v.Database == v.New:
		return v.Order, nil
	case !v.Ended():
		return Order{}, fmt.Errorf("another upgrade to version %d is under way: `aiondb-ha postgres upgrade` follows it",
			v.Version)
	case len(v.Silent) > 0:
		return Order{}, fmt.Errorf("node %s does not answer, so it cannot be checked: start it, or remove it", v.Silent[0])
	case late >= 0:
		return Order{}, fmt.Errorf("node %s has not finished the last upgrade: see `aiondb-ha postgres upgrade`",
			v.Members[late])
	case v.Database == "" || v.Last.Epoch == 0 || v.Established != v.Last.Epoch:
		return Order{}, errors.New("the cluster has no primary with a write quorum: see `aiondb-ha status`")
	}
	o := Order{ID: v.ID + 1, Request: r, Phase: Rehearsing, Source: v.Last.NodeID, Epoch: v.Last.Epoch, Old: v.Database}
	for _, id := range v.Members {
		o.Nodes = append(o.Nodes, Node{ID: id, Stage: Waiting})
	}
	return o, nil
}

// Cancel returns the order after an operator has taken it back.
func (v View) Cancel() (Order, error) {
	switch v.Phase {
	case Rehearsing, Converting:
		return v.back("an operator has canceled it"), nil
	case Switched, Done:
		return Order{}, fmt.Errorf("the upgrade to version %d is past the point of no return", v.Version)
	}
	return Order{}, errors.New("no upgrade is under way")
}

// Task returns what this node has to do now, "" if nothing.
func (v View) Task() Task {
	if t := v.due(); t != v.Did {
		return t
	}
	return ""
}

func (v View) due() Task {
	stage, source := v.node(v.Local).Stage, v.Local == v.Source
	switch v.Phase {
	case Rehearsing:
		if stage == Waiting {
			return Rehearse
		}
		// A replica that replays late would prolong the pause.
		fit := func(id protocol.NodeID) bool { return id == v.Source || !slices.Contains(v.Unready, id) }
		if source && v.checked() && !v.OnlyRehearse && v.Serves && v.Last.Epoch == v.Epoch && v.enough(fit) &&
			v.promotable() {
			return Seal
		}
	case Converting:
		switch {
		case stage != Checked:
		case source:
			return Convert
		case v.New == "":
			return CatchUp
		default:
			return Link
		}
	case Switched:
		if v.Database == v.New {
			return Switch
		}
	case Done:
		if v.Database == v.New {
			return Finish
		}
	case Rehearsed, WentBack:
		return Undo
	}
	return ""
}

// promotable reports whether any node may become primary after Seal has ended the epoch.
func (v View) promotable() bool {
	return slices.ContainsFunc(v.Quorum.Nodes, func(id protocol.NodeID) bool {
		return !slices.Contains(v.Drained, id) && (id == v.Source || !v.Paused)
	})
}

func (v View) checked() bool {
	return !slices.ContainsFunc(v.Nodes, func(n Node) bool { return n.Stage != Checked })
}

// enough reports whether the nodes that meet a condition are a write quorum.
func (v View) enough(meets func(protocol.NodeID) bool) bool {
	count := 0
	for _, id := range v.Quorum.Nodes {
		if meets(id) {
			count++
		}
	}
	return count >= v.Quorum.Copies
}

// Report returns the order with the outcome of a task of this node, and whether that differs.
func (v View) Report(t Task, r Result, failure error) (Order, bool) {
	o, own := v.Order, v.node(v.Local)
	before := own
	if own.Problem = ""; failure != nil {
		own.Problem = failure.Error()
	}
	switch {
	case own.Stage == "" || own.Stage == Finished || !slices.Contains(tasksOf[v.Phase], t):
		return o, false
	case failure != nil && (t == Rehearse || t == Seal || t == Convert):
		return o.back(fmt.Sprintf("node %s: %s", v.Local, failure)), true
	case t == Seal && !v.Serves:
		return o.back(primaryChanged), true
	case t == Seal:
		o.Phase, o.End = Converting, r.End
		return o, true
	case failure != nil && (t == CatchUp || t == Link):
		own.Stage = Unlinked
	case failure != nil:
	case t == Rehearse:
		if why := v.otherFormat(r.Format); why != "" {
			return o.back(why), true
		}
		own.Stage, own.Notes, own.Format, own.LostSlots = Checked, r.Notes, r.Format, r.LostSlots
	case t == Convert:
		own.Stage, o.New = Ready, r.New
	case t == Link, t == Switch:
		own.Stage = Ready
	case t == Finish, t == Undo:
		own.Stage, own.Notes = Finished, slices.Concat(own.Notes, r.Notes)
	}
	return o.with(own), own.Stage != before.Stage || own.Problem != before.Problem
}

// otherFormat says how the format of this node differs from that of one that has rehearsed before it, or returns "".
func (v View) otherFormat(own map[string]string) string {
	for _, n := range v.Nodes {
		for _, name := range slices.Sorted(maps.Keys(n.Format)) {
			if value, known := own[name]; known && value != n.Format[name] {
				return fmt.Sprintf("%q is %s on node %s and %s on node %s, so they cannot share the new data: install the "+
					"same build of the new version everywhere, and make each replica like the primary, with pg_checksums or "+
					"`aiondb-ha postgres recopy`", name, value, v.Local, n.Format[name], n.ID)
			}
		}
	}
	return ""
}

// tasksOf has the tasks whose outcome counts in a phase.
var tasksOf = map[Phase][]Task{Rehearsing: {Rehearse, Seal}, Converting: {Convert, CatchUp, Link}, Switched: {Switch},
	Done: {Finish}, Rehearsed: {Undo}, WentBack: {Undo}}

// Advance returns the order in its next phase, and whether that is due. The leader decides: it hears a majority.
func (v View) Advance() (Order, bool) {
	o := v.Order
	gone := func(id protocol.NodeID) bool { return slices.Contains(v.Silent, id) || !slices.Contains(v.Members, id) }
	ready := func(id protocol.NodeID) bool { return v.node(id).Stage == Ready }
	mayBeReady := func(id protocol.NodeID) bool { return ready(id) || v.node(id).Stage == Checked && !gone(id) }
	missing := slices.IndexFunc(o.Nodes, func(n Node) bool { return gone(n.ID) })
	switch {
	case !v.Leads || v.Ended():
		return o, false
	case v.Phase == Switched && v.Database != v.New:
		return o.back("an operator has made another database the cluster's"), true
	case v.Phase == Switched:
		o.Phase = Done
		return o, v.Established > v.Epoch
	case v.Last.Epoch != v.Epoch:
		return o.back(primaryChanged), true
	case v.Phase == Rehearsing && missing >= 0:
		return o.back(fmt.Sprintf("node %s does not answer", o.Nodes[missing].ID)), true
	case v.Phase == Rehearsing && !v.OnlyRehearse && slices.Contains(v.Drained, v.Source) && !v.promotable():
		return o.back("no node could become primary afterwards: the primary is drained, and failover is paused or the " +
			"others are drained too"), true
	case v.Phase == Rehearsing:
		o.Phase = Rehearsed
		return o, v.OnlyRehearse && v.checked()
	case ready(v.Source) && v.enough(ready):
		o.Phase = Switched
		return o, true
	case !mayBeReady(v.Source):
		return o.back(fmt.Sprintf("node %s, which converts the data, does not answer", v.Source)), true
	case !v.enough(mayBeReady):
		return o.back(v.tooFew(gone)), true
	}
	return o, false
}

// tooFew explains why no write quorum can get the new data.
func (v View) tooFew(gone func(protocol.NodeID) bool) string {
	why := "too few replicas can get the new version without a copy"
	for _, n := range v.Nodes {
		if n.Stage == Unlinked {
			why += fmt.Sprintf("; node %s: %s", n.ID, n.Problem)
		} else if gone(n.ID) {
			why += fmt.Sprintf("; node %s does not answer", n.ID)
		}
	}
	return why
}
