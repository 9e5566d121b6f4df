package consensus

import (
	"time"

	"github.com/hashicorp/raft"
)

const (
	// A node applies at least minReplay commands for one message of the leader.
	minReplay = 16
	// replayTime is how long that should take. Meanwhile the node answers no votes.
	replayTime = 20 * time.Millisecond
)

// replay limits how many commands Raft applies at once. After a restart, all of Raft's log is
// committed, and the first message of the leader says so. Raft would then read and apply it in its main
// loop, which takes seconds if the log is large.
type replay struct{ commands uint64 }

// limit returns an equal request that commits no more than Raft should apply now, and whether there is
// more to apply. The leader repeats its commit index all the time. applied is what Raft has applied.
func (r *replay) limit(command *raft.AppendEntriesRequest, applied uint64) (*raft.AppendEntriesRequest, bool) {
	r.commands = max(r.commands, minReplay)
	if command.LeaderCommitIndex <= applied+r.commands {
		return command, false
	}
	short := *command
	short.LeaderCommitIndex = applied + r.commands
	return &short, true
}

// took adapts the limit to the time that Raft has needed for a request that was limited.
func (r *replay) took(d time.Duration) {
	switch {
	case d < replayTime/4:
		r.commands *= 4
	case d > replayTime:
		r.commands /= 2
	}
}
