// Package progress tells operators which operations run, at which step, and what they wait for. It decides nothing,
// has no clock and does no I/O.
package progress

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/protocol"
)

// View is what a node knows about the operations.
type View struct {
	Running      ops.Running
	Primary      protocol.NodeID
	Voters, Goal []protocol.NodeID // now, and after the move
	Changes      []fsm.MemberChange
	Upgrade      upgrade.Order
	Timing       fsm.Timing // the committed one
	Reports      []Report   // of the nodes that answer
}

// Report is what one node has said about its part.
type Report struct {
	Node                protocol.NodeID
	Told                []ops.Progress
	Handover, Postponed string // as in failover.DriverStatus
	MoveStep            string
	Copied              string // how far the copy of its database has got; "": there is none
	CheckTimeout        time.Duration
}

// List describes the operations of Running, and then those that only the nodes have reported.
func (v View) List() (all []ops.Progress) {
	for _, o := range v.Running {
		if o.Kind != ops.Timing && o.Kind != ops.Recopy { // the reports have these for all nodes
			all = append(all, v.describe(o))
		}
	}
	all = append(all, v.rollout()...)
	for _, r := range v.Reports {
		for _, told := range slices.Concat(r.implied(), r.Told) {
			same := func(p ops.Progress) bool { return p.Operation == told.Operation && p.Node != protocol.NoNode }
			if i := slices.IndexFunc(all, same); i >= 0 {
				all[i].Step, all[i].Waiting = cmp.Or(all[i].Step, told.Step), cmp.Or(all[i].Waiting, told.Waiting)
			} else if told.Step != "" { // otherwise it adds to an operation that has ended
				all = append(all, told)
			}
		}
	}
	for i, p := range all {
		all[i].Text, all[i].Step = cmp.Or(p.Text, p.String()), cmp.Or(p.Step, "running")
	}
	return all
}

// describe returns what the cluster metadata and the table say about an operation.
func (v View) describe(o ops.Operation) ops.Progress {
	p := ops.Progress{Operation: o}
	switch o.Kind {
	case ops.Members, ops.Vote:
		p.Text, p.Step = v.member(o)
	case ops.Move:
		p.Text = "the cluster moves to the nodes " + protocol.ListNodes(v.Goal)
		p.Step = "the voters are now " + protocol.ListNodes(v.Voters)
		for _, r := range v.Reports {
			p.Waiting = cmp.Or(p.Waiting, r.MoveStep)
		}
	case ops.Upgrade, ops.Switched:
		p.Text = fmt.Sprint("the upgrade to version ", v.Upgrade.Version)
		p.Step, p.Waiting = string(v.Upgrade.Phase), awaitedBy(v.Upgrade)
	case ops.Recovery:
		p.Step, p.Waiting = "this node has left the old cluster", "no leader has sent the recovered state yet"
	case ops.Pause:
		p.Step, p.Waiting = "paused", "it lasts until `aiondb-ha resume`"
	}
	if holder, held := v.Running.Holder(o.Kind); held {
		p.Waiting = holder.String()
	} else if v.Primary == protocol.NoNode && slices.Contains([]ops.Kind{ops.Members, ops.Vote, ops.Move}, o.Kind) {
		p.Waiting = "there is no primary"
	}
	return p
}

func (v View) member(o ops.Operation) (text, step string) {
	leaves := slices.ContainsFunc(v.Changes,
		func(c fsm.MemberChange) bool { return c.NodeID == o.Node && c.Identity == "" })
	text, step = fmt.Sprintf("node %s joins the cluster", o.Node), "updating the members"
	if leaves {
		text = fmt.Sprintf("node %s leaves the cluster", o.Node)
	}
	if o.Kind == ops.Vote {
		step = "catching up for its vote"
	} else if slices.Contains(v.Voters, o.Node) {
		step = "removing its old vote"
	}
	return text, step
}

// awaitedBy names the nodes that have not done their part of the phase. It omits their problems, because those name
// tables and paths, and any user may read the status.
func awaitedBy(o upgrade.Order) string {
	if o.Phase == upgrade.Switched {
		return "no write quorum runs the new version yet"
	}
	var late []protocol.NodeID
	for _, n := range o.Nodes {
		if n.Stage == upgrade.Waiting || n.Stage == upgrade.Checked && o.Phase == upgrade.Converting {
			late = append(late, n.ID)
		}
	}
	if len(late) == 0 {
		return ""
	}
	return "not done on node " + protocol.ListNodes(late)
}

// rollout describes a timing that not all nodes use. A primary may keep its own beside a gentle one for good.
func (v View) rollout() []ops.Progress {
	var late []protocol.NodeID
	for _, r := range v.Reports {
		if r.CheckTimeout != 0 && r.CheckTimeout != v.Timing.CheckTimeout && (!v.Timing.Gentle || r.Node != v.Primary) {
			late = append(late, r.Node)
		}
	}
	if len(late) == 0 || v.Timing.CheckTimeout == 0 {
		return nil
	}
	p := v.describe(ops.Operation{Kind: ops.Timing})
	p.Step = fmt.Sprint("adopting a timeout of ", v.Timing.CheckTimeout)
	p.Waiting = cmp.Or(p.Waiting, "not done on node "+protocol.ListNodes(late))
	return []ops.Progress{p}
}

// implied returns the operations that follow from the state of a node's database and driver.
func (r Report) implied() (all []ops.Progress) {
	if r.Copied != "" {
		all = append(all, ops.Progress{Operation: ops.Operation{Kind: ops.Recopy, Node: r.Node},
			Step: "copying, " + r.Copied})
	}
	p := ops.Progress{Operation: ops.Operation{Kind: ops.Handover}}
	switch {
	case r.Handover != "":
		p.Text, p.Step, _ = strings.Cut(r.Handover, ": ")
		p.Step, p.Waiting, _ = strings.Cut(p.Step, ": ")
		p.Waiting = strings.TrimPrefix(p.Waiting, "waiting ")
	case r.Postponed != "":
		p.Text, p.Waiting, _ = strings.Cut(strings.TrimPrefix(r.Postponed, "it is "), ", and ")
		p.Text, p.Step = "a handover "+p.Text, ops.Queued
	default:
		return all
	}
	return append(all, p)
}
