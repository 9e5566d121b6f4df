package torture

import (
	"cmp"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// What a node of PostgreSQL logs when it learns of a primary, when it begins to rewind, and when it has done so.
const (
	primaryFound = ": " + machine.EventNewPrimaryDetected + ":"
	rewindBegins = ": this node has WAL that the primary does not have"
	rewindEnds   = ": rewound the data to match the primary"
	logTime      = "2006-01-02T15:04:05.000Z0700"
)

// rewind is a successful attempt to remove WAL that the primary does not have.
type rewind struct {
	localcluster.Interval
	node protocol.NodeID
	due  time.Duration // when the node learned of that primary, whose commits it could not confirm until To
}

// rewindsOf returns the rewinds of all nodes, also of those that have left. A log that cannot be read excuses nothing,
// and checkOutput reports it.
func rewindsOf(c *localcluster.Cluster, began time.Time) (all []rewind) {
	for id := protocol.NodeID(1); id < c.NextID(); id++ {
		log, _ := os.ReadFile(c.Node(id).LogPath)
		all = append(all, rewindsIn(string(log), id, began)...)
	}
	return all
}

// rewindsIn returns the rewinds in the log of a node, on a clock that starts at began.
func rewindsIn(log string, id protocol.NodeID, began time.Time) (rewinds []rewind) {
	var found time.Duration
	var next rewind
	for line := range strings.Lines(log) {
		stamp, _, _ := strings.Cut(line, " ")
		at, err := time.Parse(logTime, stamp)
		switch now := at.Sub(began); {
		case err != nil:
		case strings.Contains(line, primaryFound):
			found = now
		case strings.Contains(line, rewindBegins):
			next = rewind{localcluster.Interval{From: now}, id, cmp.Or(found, now)}
		case strings.Contains(line, rewindEnds) && next.From > 0:
			next.To = now
			rewinds, next = append(rewinds, next), rewind{}
		}
	}
	return rewinds
}

// withoutData returns the times in which a rewind ran, and every connected quorum had a node that needed one. No
// cluster could commit then. Attempts that have failed, and all waits before and after, are no part of them.
func withoutData(disruptions []Disruption, rewinds []rewind, voters []electorate) (times []localcluster.Interval) {
	all := slices.Clone(disruptions)
	for _, r := range rewinds {
		all = append(all, Disruption{Kind: diverged, Node: r.node, From: r.due, To: r.To})
	}
	var done time.Duration // rewinds may overlap
	for _, r := range slices.SortedFunc(slices.Values(rewinds), func(a, b rewind) int {
		return cmp.Compare(a.From, b.From)
	}) {
		if r.To <= done {
			continue
		}
		from := max(r.From, done)
		for _, able := range append(usable(all, voters, from, r.To), localcluster.Interval{From: r.To, To: r.To}) {
			if able.From > from {
				times = append(times, localcluster.Interval{From: from, To: able.From})
			}
			from = able.To
		}
		done = r.To
	}
	return times
}
