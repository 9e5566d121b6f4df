package fsm

import (
	"bytes"
	"strconv"

	"github.com/aiondb/aiondb-ha/fsm/command"
)

// A revision is the Raft index of a command plus an offset. The offset is 0 until the state is restored from
// another cluster, whose clients hold revisions and cursors of that cluster. Keys under ReservedPrefix have
// no offset: nodes compare their revisions with Raft indexes.

// maxOffset keeps revisions exact for clients that read JSON numbers as floating point.
const maxOffset = 1<<53 - 1<<50

// revisions is what follows from command.RevisionOffsetKey.
type revisions struct {
	offset uint64
	floor  uint64 // the revision at which the offset was raised; older keys count as changed then
}

// Revision returns the revision of the last applied command. Watch from the next one to miss nothing.
func (s *State) Revision() uint64 { return s.index + s.revisions.offset }

// revisionOf returns the revision of a key that exists.
func (s *State) revisionOf(key string, v kvValue) uint64 {
	if isReserved(key) {
		return v.revision
	}
	return max(v.revision, s.revisions.floor)
}

// indexFor returns Result.Index of the last applied command, c.
func (s *State) indexFor(c command.Command) uint64 {
	if w, is := c.(command.KvWrite); is && bytes.HasPrefix(w.Key, []byte(ReservedPrefix)) && !w.DeletesSetting() {
		return s.index
	}
	return s.Revision()
}

// raiseOffset is kvWrite for command.RevisionOffsetKey.
func (s *State) raiseOffset(c command.KvWrite) Result {
	offset, err := strconv.ParseUint(string(c.Value), 10, 64)
	if err != nil || offset > maxOffset {
		return refuse("the offset of revisions is %.30q: want a number up to %d", c.Value, uint64(maxOffset))
	}
	if offset <= s.revisions.offset {
		return Result{}
	}
	s.kv.put(command.RevisionOffsetKey, kvValue{data: bytes.Clone(c.Value), revision: s.index})
	s.revisions = revisions{offset: offset, floor: s.index + offset}
	return Result{Changed: true}
}

// raisesOffset reports whether a change has ended all earlier revisions.
func (c Change) raisesOffset() bool {
	w, is := c.Command.(command.KvWrite)
	return is && c.Result.Changed && string(w.Key) == command.RevisionOffsetKey
}
