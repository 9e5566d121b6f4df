package postgres

import (
	"cmp"
	"math"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/protocol"
)

// rejoinFile exists while the data of this node is being replaced, until the new data is consistent.
const rejoinFile = "rejoin"

// rejoin describes a node whose data is being replaced. It does not count in the write quorum
// until the new data is consistent, see relay.follow.
type rejoin struct {
	// Timeline is the last one of which this node had a record, and for which it may have counted.
	Timeline protocol.Epoch `json:"timeline"`
	// Spare reports that a later timeline is on a quorum without this node. So that quorum has
	// every acknowledged write, and this node can vote without data: the other voters of any
	// majority include a node of that quorum.
	Spare bool `json:"spare"`
	// Source is the epoch of the primary whose data pg_rewind has copied, 0 if the data is a
	// complete copy. The server needs some WAL of that primary before it can answer.
	Source protocol.Epoch `json:"source"`
	// Restored reports that the data is a backup of unknown age. It counts when it has caught up with a primary.
	Restored bool `json:"restored,omitempty"`
}

// unknownTimeline is the Timeline of a rejoin if data was lost that cannot be read any more. Such
// a node has no vote until it has data again.
const unknownTimeline protocol.Epoch = math.MaxUint64

// spare reports whether this node votes without data.
func (h holding) spare() bool { return h.rejoin != nil && h.rejoin.Spare }

// startRejoin records that the data is about to be replaced, unless that is recorded already. timeline
// is the last one of which this node has a record.
func (st *store) startRejoin(timeline protocol.Epoch) error {
	return st.editRejoin(&rejoin{Timeline: timeline}, func(*rejoin) {})
}

// updateRejoin gives a node without data a vote when a quorum has the timeline of the primary.
func (st *store) updateRejoin(t target) error {
	if !t.named() || !t.Established {
		return nil
	}
	return st.editRejoin(nil, func(r *rejoin) { r.Spare = r.Spare || t.epoch() > r.Timeline })
}

func (st *store) setRejoinSource(epoch protocol.Epoch) error {
	return st.editRejoin(nil, func(r *rejoin) { r.Source, r.Restored = epoch, false })
}

// editRejoin changes what is recorded about a rejoin, durably. If there is none, it starts with first,
// or does nothing if that is nil.
func (st *store) editRejoin(first *rejoin, edit func(*rejoin)) error {
	st.saving.Lock()
	defer st.saving.Unlock()
	before := cmp.Or(st.look().rejoin, first)
	if before == nil {
		return nil
	}
	r := *before
	edit(&r)
	if err := st.save(rejoinFile, r); err != nil {
		return err
	}
	st.update(func(h *holding) { h.rejoin = &r })
	return nil
}

// endRejoin must succeed before this node counts in the write quorum again, as a replica or as
// the primary. Its data must be consistent.
func (st *store) endRejoin() error {
	st.saving.Lock()
	defer st.saving.Unlock()
	if err := files.Remove(st.path(rejoinFile)); err != nil {
		return err
	}
	st.update(func(h *holding) { h.rejoin = nil })
	return nil
}
