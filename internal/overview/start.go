package overview

import (
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/protocol"
)

// startPatience is how long a node shows the first start of its cluster as normal. Then it is an outage like any other.
const startPatience = time.Minute

// Start is what the replicated state says about the first start of the cluster.
type Start struct {
	Epoch  protocol.Epoch // of the first primary; 0: there has been none
	Served bool           // a quorum has had the timeline of a primary
	Over   bool           // there has been another epoch, or this node has run in one before
}

// StartOf returns the Start of a state.
func StartOf(s *fsm.State) Start {
	history := s.History()
	if len(history) == 0 {
		return Start{}
	}
	return Start{Epoch: history[0].Epoch, Served: s.Established() != 0, Over: len(history) > 1}
}

// recent reports whether the start may still be under way for a node that has run for some time.
func (s Start) recent(uptime time.Duration) bool { return !s.Over && uptime < startPatience }

// soften returns the verdict of a node whose cluster may be starting. Writes do not work yet, but nothing has failed.
func (s Start) soften(v findings.Verdict, status api.Status, uptime time.Duration) findings.Verdict {
	if v.Tone != findings.Bad || s.Served || !s.recent(uptime) || status.Halted != "" {
		return v
	}
	if status.Quorum.Voters > 0 { // otherwise the verdict says which nodes to start or add
		v.Title, v.Next = "The cluster starts for the first time", "Start all nodes, and wait for the first primary."
	}
	v.Tone, v.Severity = findings.Warn, protocol.SeverityWarning
	return v
}

// awaited reports whether a node with this lane has not failed, but has yet to start or to get its data.
func (s Start) awaited(lane []Mark, uptime time.Duration) bool {
	worked := func(m Mark) bool { return m.State != Waiting }
	return s.recent(uptime) && (!s.Served || !slices.ContainsFunc(lane, worked))
}
