package fsm

import (
	"bytes"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// RestoreOptions are the options of a restore.
type RestoreOptions struct {
	// MoveShards gives the shards that the snapshot has on one node to another.
	MoveShards map[protocol.NodeID]protocol.NodeID
	// Partial accepts a restore that cannot be complete. Without it, such a restore changes nothing.
	Partial bool
	// Patience is how long the restore may go without progress; 0: the default timeout of a request.
	Patience time.Duration
	// Progress is called before the first change, and after every step. notes says how the result will
	// differ from the snapshot. May be nil.
	Progress func(changed int, notes []string)
}

// RestorePlan is how a state gets the contents of a snapshot.
type RestorePlan struct {
	// Notes says how the result will differ from the snapshot.
	Notes []string
	// NewRevisions comes first, and ends all revisions and cursors that clients hold. It is nil if the state
	// continues the history of the snapshot, because its revisions are then unique anyway.
	NewRevisions command.Command
	// Phases follow one after the other. The commands of a phase may be applied in any order and more than
	// once. The first phase frees the room that the second needs. Each can be used once.
	Phases []iter.Seq[command.Command]
}

// revisionMargin separates new revisions from the known ones if the clock is behind them.
const revisionMargin = 1 << 20

// PlanRestore returns how s gets the contents of from, or a *RefusedError. older is a node that may not know
// command.RevisionOffsetKey, or protocol.NoNode.
func (s *State) PlanRestore(from *State, o RestoreOptions, older protocol.NodeID, now time.Time) (RestorePlan, error) {
	p := restorePlanner{have: s, want: from.Clone(), options: o}
	p.planShards()
	p.planSettings()
	p.planRevisions(older, now)
	if p.refusal != "" {
		return RestorePlan{}, &RefusedError{Reason: p.refusal + "nothing was changed"}
	}
	phase := func(want *State, grows bool) iter.Seq[command.Command] {
		all := s.Difference(want)
		return func(yield func(command.Command) bool) {
			all(func(c command.Command) bool { return s.grows(c) != grows || yield(c) })
		}
	}
	p.plan.Phases = []iter.Seq[command.Command]{phase(p.want, false), phase(p.want, true)}
	return p.plan, nil
}

type restorePlanner struct {
	have, want *State
	options    RestoreOptions
	plan       RestorePlan
	refusal    string
}

func (p *restorePlanner) note(format string, args ...any) {
	p.plan.Notes = append(p.plan.Notes, fmt.Sprintf(format, args...))
}

func (p *restorePlanner) refuse(format string, args ...any) {
	p.refusal += fmt.Sprintf(format, args...) + "; "
}

// lose records something that only RestoreOptions.Partial accepts.
func (p *restorePlanner) lose(what, remedy string) {
	if p.note("%s", what); !p.options.Partial {
		p.refuse("%s: %s, or accept that with --yes", what, remedy)
	}
}

func (p *restorePlanner) planShards() {
	homeless := map[protocol.NodeID]bool{}
	saved := p.want.Shards()
	for _, shard := range saved {
		key := shardKey{shard.TableID, shard.ShardID}
		if to, moved := p.options.MoveShards[shard.NodeID]; moved {
			shard.NodeID = to
			p.want.shards.put(key, to)
		}
		if _, member := p.have.members.get(shard.NodeID); !member {
			homeless[shard.NodeID] = true
			p.want.shards.remove(key)
		}
	}
	if len(homeless) > 0 {
		p.lose(fmt.Sprintf("%d of %d shard assignments cannot be restored, because their nodes (%s) have no database "+
			"in this cluster", len(saved)-p.want.shards.size, len(saved),
			protocol.ListNodes(slices.Sorted(maps.Keys(homeless)))), "add the nodes, name others with --move-shards OLD=NEW")
	}
	extra := 0
	for key := range p.have.shards.all {
		if _, there := p.want.shards.get(key); !there {
			extra++
		}
	}
	if extra > 0 {
		p.note("shard assignments that only the cluster has stay: %d", extra)
	}
	if total := extra + p.want.shards.size; total > MaxShards {
		p.refuse("there would be %d shard assignments, and the limit is %d: restore into a new cluster", total, MaxShards)
	}
}

func (p *restorePlanner) planSettings() {
	var extra []string
	size, values := p.want.dataSize, 0
	for key, value := range p.have.settings.all {
		if _, there := p.want.settings.get(key); !there {
			extra, size, values = append(extra, key), size+len(key)+RecordOverhead, values+len(value)
		}
	}
	switch {
	case size > MaxDataSize:
		p.refuse("the snapshot does not fit beside the %d settings that only the cluster has: "+
			"delete them with `aiondb-ha config del`", len(extra))
	case size+values > MaxDataSize:
		p.lose(fmt.Sprintf("the %d settings that only the cluster has must be emptied to make room", len(extra)),
			"delete them with `aiondb-ha config del`")
		for _, key := range extra {
			p.want.settings.put(key, "")
		}
	case len(extra) > 0:
		p.note("settings that only the cluster has stay: %d, such as %.60q", len(extra), extra[0])
	}
}

// planRevisions takes the new offset from the clock, in microseconds. The cluster of the snapshot has gone on
// for an unknown time, and so may others that were restored from it, but none commits a million commands a second.
func (p *restorePlanner) planRevisions(older protocol.NodeID, now time.Time) {
	switch {
	case p.have.continues(p.want):
	case older != protocol.NoNode:
		p.lose(fmt.Sprintf("revisions and cursors from before the restore can be mistaken for new ones, because node %s "+
			"is down or runs an older version", older), "start or upgrade it")
	default:
		p.note("the snapshot may be another cluster's: all keys get new revisions, watches end, and no node can go " +
			"back to the release 10eab9f")
		known := min(max(p.have.Revision(), p.want.Revision()), maxOffset)
		offset := max(known+revisionMargin, uint64(max(now.UnixMicro(), 0)))
		p.plan.NewRevisions = command.KvWrite{Key: []byte(command.RevisionOffsetKey),
			Value: strconv.AppendUint(nil, offset, 10)}
	}
}

// continues reports whether s is certainly a later state of the cluster that had earlier. The identity of the
// cluster proves that. So does the timing, for backups without one: it has the nanosecond at which it was set.
func (s *State) continues(earlier *State) bool {
	same := func(key string) bool {
		ours, there := s.kv.get(key)
		theirs, _ := earlier.kv.get(key)
		return there && bytes.Equal(ours.data, theirs.data)
	}
	return (same(ReservedPrefix+"custody/cluster") || same(timingKey)) && s.Revision() >= earlier.Revision() &&
		s.term >= earlier.term
}

// grows reports whether a command of Difference adds to the size of the data.
func (s *State) grows(c command.Command) bool {
	switch c := c.(type) {
	case command.KvWrite:
		old, there := s.kv.get(string(c.Key))
		return !there || len(c.Value) > len(old.data)
	case command.UpdateConfig:
		old, there := s.settings.get(c.Key)
		return !there || len(c.Value) > len(old)
	}
	return false
}
