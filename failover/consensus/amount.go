package consensus

import "github.com/hashicorp/raft"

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
