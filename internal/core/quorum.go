package core

import (
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// quorumReminders has the pauses after which the node repeats that there is no quorum.
var quorumReminders = pace.Backoff{First: 5 * time.Minute, Most: 6 * time.Hour}

// watchQuorum logs when too few voters are there to decide anything, and when enough do again. The quorum must be
// missing twice in a row, because a process that was stopped has not heard the others either.
func (r *Roster) watchQuorum() {
	if text := r.quorum.observe(time.Now(), r.raft.Voters(), r.health.Reachable(), r.LostVoters()); text != "" {
		r.log.Warn(text)
	}
}

// quorumWatch decides when to log what about the quorum.
type quorumWatch struct {
	missed int       // checks without a quorum, in a row
	since  time.Time // of the first of them
	next   time.Time // of the next reminder
	pause  time.Duration
}

// observe returns the text to log after a check, "" if there is none. lost are those of LostVoters.
func (w *quorumWatch) observe(now time.Time, voters, reachable, lost []protocol.NodeID) string {
	votes := func(id protocol.NodeID) bool { return slices.Contains(reachable, id) && !slices.Contains(lost, id) }
	silent := slices.DeleteFunc(slices.Clone(voters), votes)
	if len(voters)-len(silent) > len(voters)/2 || len(voters) == 0 {
		told := w.missed > 1
		since := w.since
		*w = quorumWatch{}
		if told {
			return fmt.Sprintf("there is a quorum again, after %v", now.Sub(since).Round(time.Second))
		}
		return ""
	}
	if w.missed++; w.missed == 1 {
		w.since = now
	}
	switch {
	case w.missed == 2:
		w.pause = quorumReminders.First
		w.next = now.Add(w.pause)
		return "no quorum: " + doNotVote(silent)
	case w.missed > 2 && !now.Before(w.next):
		w.pause = quorumReminders.After(w.pause)
		w.next = now.Add(w.pause)
		return fmt.Sprintf("no quorum for %v: %s", now.Sub(w.since).Round(time.Second), doNotVote(silent))
	}
	return ""
}

// doNotVote returns "node 2 does not vote", or "nodes 2, 3 and 5 do not vote".
func doNotVote(nodes []protocol.NodeID) string {
	last := len(nodes) - 1
	if last == 0 {
		return fmt.Sprintf("node %s does not vote", nodes[0])
	}
	return fmt.Sprintf("nodes %s and %s do not vote", protocol.ListNodes(nodes[:last]), nodes[last])
}
