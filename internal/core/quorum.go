package core

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// quorumInterval is the time between two checks of the quorum. It must be missing twice in a
	// row, because a process that was stopped has not heard the others either.
	quorumInterval = time.Second
	// The node repeats that there is no quorum after quorumReminder, and then after twice as
	// long each time, up to quorumReminderMax.
	quorumReminder    = 5 * time.Minute
	quorumReminderMax = 6 * time.Hour
)

// watchQuorum logs when too few voters are there to decide anything, and when enough do again.
func (n *Node) watchQuorum() {
	var w quorumWatch
	check := time.NewTicker(quorumInterval)
	defer check.Stop()
	for {
		select {
		case <-check.C:
		case <-n.life.Done():
			return
		}
		if text := w.observe(time.Now(), n.Consensus.Voters(), n.Health.Reachable(), n.LostVoters()); text != "" {
			n.cfg.Logger.Warn(text)
		}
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
		w.pause = quorumReminder
		w.next = now.Add(w.pause)
		return "no quorum: " + doNotVote(silent)
	case w.missed > 2 && !now.Before(w.next):
		w.pause = min(2*w.pause, quorumReminderMax)
		w.next = now.Add(w.pause)
		return fmt.Sprintf("no quorum for %v: %s", now.Sub(w.since).Round(time.Second), doNotVote(silent))
	}
	return ""
}

// doNotVote returns "node 2 does not vote", or "nodes 2, 3 and 5 do not vote".
func doNotVote(nodes []protocol.NodeID) string {
	names := make([]string, len(nodes))
	for i, id := range nodes {
		names[i] = id.String()
	}
	last := len(names) - 1
	if last == 0 {
		return "node " + names[0] + " does not vote"
	}
	return "nodes " + strings.Join(names[:last], ", ") + " and " + names[last] + " do not vote"
}

// LostVoters returns the voters that run with a state directory that the cluster does not know, by
// the last answer of each. Gossip finds them alive, but they grant no votes and store no entries
// until an operator replaces them.
func (n *Node) LostVoters() (lost []protocol.NodeID) {
	accepted := map[protocol.NodeID]string{} // the directories that may take part, by node
	n.FSM.Read(func(s *fsm.State) {
		for _, c := range s.MemberChanges() {
			if c.Removed { // the directory before that one has no vote any more
				accepted[c.NodeID] = c.Identity
			}
		}
	})
	voters := n.Consensus.Voters()
	n.member.mu.Lock()
	defer n.member.mu.Unlock()
	for _, id := range voters {
		other := n.member.met[id]
		switch {
		case n.Custodian.stranger(id):
			lost = append(lost, id)
		case other.ID == "" || other.Joined || other.Founders != nil: // an older version has no ID
		case other.ID == accepted[id] || other.ID == n.member.identity.Founders[id]: // it is about to join
		default:
			lost = append(lost, id)
		}
	}
	return lost
}
