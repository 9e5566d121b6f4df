// Package overview tells people how a cluster is and what has happened to it: a verdict, a
// timeline of the nodes' roles, and the latest failovers.
//
// Each node records what it sees and merges the records of its peers, so all nodes show the
// same history. The records bypass Raft, because they matter most while there is no quorum.
// Nothing here decides anything.
package overview

import (
	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Limits of the history.
const (
	MaxFailovers = 20
	Window       = pace.MemoryLong // of the timeline
	maxMarks     = 200             // of one lane
)

// Overview is everything on the dashboard.
type Overview struct {
	NowMS     int64            `json:"now_ms"` // Unix time, as all times of the timeline
	Verdict   findings.Verdict `json:"verdict"`
	Status    api.Status       `json:"status"`
	Nodes     []api.NodeInfo   `json:"nodes"`
	Lanes     Lanes            `json:"lanes"`
	Progress  Progress         `json:"progress"`
	Failovers []api.Failover   `json:"failovers"` // oldest first
}

// State is what a node was for some time.
type State string

// The states.
const (
	Primary State = "primary"
	Replica State = "replica"
	Witness State = "witness"
	Waiting State = "waiting" // it knows no primary
	Failing State = "failing" // its database does not serve
	Down    State = "down"    // dead, frozen or unreachable
)

// Mark begins a state, which lasts until the next mark.
type Mark struct {
	AtMS  int64          `json:"at_ms"`
	State State          `json:"state"`
	Epoch protocol.Epoch `json:"epoch,omitempty"` // of a primary
}

// Lanes has the marks of each node, oldest first.
type Lanes map[protocol.NodeID][]Mark

// Progress has the highest LSN of a primary in each Unix second.
type Progress map[int64]protocol.LSN

// Describe returns failovers in the form of the API.
func Describe(all []failover.Failover, start Start) []api.Failover {
	out := []api.Failover{} // in JSON an empty list, not null
	for _, f := range all {
		next := api.Failover{Epoch: f.Epoch, Node: f.Node, At: f.At, TotalMS: f.TotalMS, First: f.Epoch == start.Epoch}
		for _, step := range f.Steps {
			next.Steps = append(next.Steps, api.Event(step))
		}
		if len(f.Steps) > 0 {
			next.Cause = f.Cause()
		}
		out = append(out, next)
	}
	return out
}
