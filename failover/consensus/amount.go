package consensus

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// maxMessageBytes limits the data of the entries in a message, unless one entry has more. The
// receiver stores them in the loop that also answers votes.
const maxMessageBytes = 1 << 20

// fill changes the entries of a message to as many as may be sent at once.
//
// Raft limits their number, and sends the others only when there are new ones or its commit
// timeout has passed. So the last of many proposals at the same time would wait for that. Raft
// takes what was sent from the message itself, and continues after it.
//
// Only entries of the leader's own term are added. No other node can have written those, so they
// are what follows even if this node is no longer leader, and another one changes its log.
func (r *replication) fill(message *raft.AppendEntriesRequest) {
	if len(message.Entries) > 0 {
		fill(message, &r.log, r.current().LastIndex())
	}
}

func fill(message *raft.AppendEntriesRequest, log raft.LogStore, last uint64) {
	size := 0
	for i, entry := range message.Entries {
		if size += len(entry.Data); size > maxMessageBytes && i > 0 {
			message.Entries = message.Entries[:i]
			return
		}
	}
	for next := message.Entries[len(message.Entries)-1].Index + 1; next <= last; next++ {
		entry := new(raft.Log)
		if err := log.GetLog(next, entry); err != nil || entry.Term != message.Term {
			return
		}
		if size += len(entry.Data); size > maxMessageBytes {
			return
		}
		message.Entries = append(message.Entries, entry)
	}
}

// awaitFirstEntries delays the first requests of a leader to a far node until they can carry the first two entries of
// its term, for at most a quarter of the round trip.
//
// Raft begins a term with an entry of its own, and the entry of CommitNoop follows at once. Raft sends its first
// request before that, often without any entry, and the next one only after the answer. That costs a round trip.
func (r *replication) awaitFirstEntries(id raft.ServerID, message *raft.AppendEntriesRequest) {
	limit := time.Duration(r.distance(id)) / 4
	if limit < pace.PollUrgent || r.proven.Load() == message.Term {
		return
	}
	<-r.running
	ofTerm := func(index uint64) (*raft.Log, bool) {
		entry := new(raft.Log)
		return entry, index <= r.current().LastIndex() && r.log.GetLog(index, entry) == nil && entry.Term == message.Term
	}
	for began := time.Now(); time.Since(began) < limit; time.Sleep(pace.PollUrgent) {
		if _, both := ofTerm(r.current().LastIndex() - 1); both {
			break
		}
	}
	if first, there := ofTerm(message.PrevLogEntry + 1); there && len(message.Entries) == 0 {
		message.Entries = append(message.Entries, first)
	}
}
