package consensus

import "github.com/hashicorp/raft"

// withMatchedCommit returns an equal request that commits nothing behind its own last entry.
//
// A request proves that the logs match only up to that entry. hashicorp/raft commits up to the follower's
// last index instead. If the request ends before a tail from an earlier leader, the follower would apply
// that tail.
func withMatchedCommit(command *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	matched := command.PrevLogEntry + uint64(len(command.Entries))
	if command.LeaderCommitIndex <= matched {
		return command
	}
	short := *command
	short.LeaderCommitIndex = matched
	return &short
}
