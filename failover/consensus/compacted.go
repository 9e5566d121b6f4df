package consensus

import (
	"cmp"

	"github.com/hashicorp/raft"
)

// withoutCompacted returns an equal request without the entries that this node has deleted because
// a snapshot contains them.
//
// hashicorp/raft compares the entry before the new ones with its own. It rejects the request if it
// has deleted that entry, unless its log ends there. So a node that has received a snapshot and one
// later entry, which no quorum has, would reject everything that a new leader sends. The leader
// would send its own snapshot, which may be older, again and again.
//
// Entries in a snapshot are committed, and every later leader has the same ones. So there is
// nothing to compare. That also holds for the last one: if a deleted log has ended at the same index,
// Raft would compare with the term that it had there.
func (r *replication) withoutCompacted(command *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	if command.PrevLogEntry == 0 && len(command.Entries) == 0 {
		return command // a heartbeat
	}
	last := r.current().LastIndex()
	first, err := r.log.FirstIndex()
	if err != nil {
		return command // Raft will report that, too
	}
	if first == 0 { // the log is empty, and Raft has what the snapshot contains
		first = cmp.Or(r.replaced.gone(), last+1)
	}
	if first <= 1 || command.PrevLogEntry >= first || command.PrevLogEntry == last && len(command.Entries) == 0 {
		return command
	}
	short := *command
	short.PrevLogEntry, short.PrevLogTerm = 0, 0 // Raft compares nothing
	for len(short.Entries) > 0 && short.Entries[0].Index < first {
		short.Entries = short.Entries[1:]
	}
	if len(short.Entries) == 0 {
		short.LeaderCommitIndex = 0 // later entries in this log may not be the leader's
	}
	return &short
}
