package consensus

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// withhold delays a request to a node without a vote until its configurations, and its first entries of terms, are
// committed.
//
// Such a node does not stand for election, but refuses candidates with a shorter log. If it is the only one that has
// such an entry when the leader dies, a running majority that needs its vote elects nobody:
//
//   - The entry removes the node. The others have not heard of that, and still count it (Ongaro, Consensus: Bridging
//     Theory and Practice, section 4.2.2).
//   - The entry begins a term. Another node has an uncommitted configuration of an earlier one, which gives it a vote.
//
// No commit waits for the delayed request, because its receiver has no vote.
func (r *replication) withhold(id raft.ServerID, args *raft.AppendEntriesRequest) error {
	var last *raft.Log
	for _, entry := range args.Entries {
		if (entry.Type == raft.LogConfiguration || entry.Type == raft.LogNoop) && entry.Index > args.LeaderCommitIndex {
			last = entry
		}
	}
	if last == nil || slices.Contains(r.votersFor(last, args.Term), ParseServerID(id)) {
		return nil
	}
	check := time.NewTicker(pace.Tick / 2)
	defer check.Stop()
	for r.current().CommitIndex() < last.Index {
		if err := r.mayLead(args.Term); err != nil {
			return err
		}
		select {
		case <-check.C:
		case <-r.done:
			return raft.ErrTransportShutdown
		}
	}
	return nil
}

// votersFor returns the voters that commit an entry for the leader of term. Raft begins to send a new configuration
// before it reports that one as its latest.
func (r *replication) votersFor(entry *raft.Log, term uint64) []protocol.NodeID {
	if entry.Type == raft.LogConfiguration && entry.Term == term {
		return votersIn(raft.DecodeConfiguration(entry.Data))
	}
	return votersOf(r.current())
}
