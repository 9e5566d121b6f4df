package torture

import (
	"os"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// What a node of PostgreSQL logs when it has found that it must rewind, and when it has done so.
const (
	rewindBegins = ": this node has WAL that the primary does not have"
	rewindEnds   = ": rewound the data to match the primary"
	logTime      = "2006-01-02T15:04:05.000Z0700"
)

// rewinds returns the rewinds of all nodes. A log that cannot be read excuses nothing, and checkOutput reports it.
func (r *run) rewinds() (all []Disruption) {
	began := time.Now().Add(-r.load.Now())
	for _, n := range r.cluster.Nodes() {
		log, _ := os.ReadFile(n.LogPath)
		all = append(all, rewindsIn(string(log), n.ID, began)...)
	}
	return all
}

// rewindsIn returns the successful rewinds in the log of a node, on a clock that starts at began. Attempts that have
// failed, and all waits before and after, are no part of them.
func rewindsIn(log string, id protocol.NodeID, began time.Time) (rewinds []Disruption) {
	var from time.Duration
	for line := range strings.Lines(log) {
		stamp, _, _ := strings.Cut(line, " ")
		at, err := time.Parse(logTime, stamp)
		switch {
		case err != nil:
		case strings.Contains(line, rewindBegins):
			from = at.Sub(began)
		case strings.Contains(line, rewindEnds) && from > 0:
			rewinds = append(rewinds, Disruption{Kind: rewinding, Node: id, From: from, To: at.Sub(began)})
			from = 0
		}
	}
	return rewinds
}

// withoutData returns the times in which a quorum was connected, but every such quorum needed a node that was being
// rewound. No cluster could commit then.
func withoutData(disruptions, rewinds []Disruption, voters []electorate,
	connected []localcluster.Interval) (times []localcluster.Interval) {
	all := slices.Concat(disruptions, rewinds)
	for _, c := range connected {
		from := c.From
		for _, able := range append(usable(all, voters, c.From, c.To), localcluster.Interval{From: c.To, To: c.To}) {
			if able.From > from {
				times = append(times, localcluster.Interval{From: from, To: able.From})
			}
			from = able.To
		}
	}
	return times
}
