package postgres

import (
	"fmt"

	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// originFile has the origin of data that is not a copy of a primary's.
const originFile = "origin"

// origin records what the timelines do not tell about the data: whether all of it is the cluster's.
type origin struct {
	// Unused: this node has created the database. No client has seen it while it is on timeline 1.
	Unused bool `json:"unused,omitempty"`
	// From is the directory that was adopted, or is being adopted.
	From string `json:"from,omitempty"`
	// Adopted is where its WAL ended.
	Adopted protocol.Position `json:"adopted,omitzero"`
	// Separate: it was a primary, and the cluster has not promoted it. No other node has what follows Adopted.
	Separate bool `json:"separate,omitempty"`
	// Foreign is why the data belongs to no timeline of the cluster.
	Foreign string `json:"foreign,omitempty"`
	// Discarded: an operator has set the data aside, so nothing is adopted again.
	Discarded bool `json:"discarded,omitempty"`
}

// objectToFollowing returns why WAL with this origin must be neither continued nor cut to fit a lineage, or "".
func (o origin) objectToFollowing(end wal.End, lineage protocol.Lineage) string {
	own := end.Own()
	parent := func(l protocol.Lineage, epoch protocol.Epoch) (before protocol.Segment) {
		for _, s := range l {
			if s.Epoch == epoch {
				return before
			}
			before = s
		}
		return protocol.Segment{}
	}
	for _, s := range own {
		mine, theirs := parent(own, s.Epoch), parent(lineage, s.Epoch)
		if mine.End != 0 && theirs.End != 0 && mine != theirs {
			return fmt.Sprintf("its timeline %d starts at %s, and that of the cluster at %s", s.Epoch,
				wal.FormatLSN(mine.End), wal.FormatLSN(theirs.End))
		}
	}
	switch common := lineage.CommonPrefix(own); {
	case common < o.Adopted.LSN:
		return fmt.Sprintf("it was adopted, or run by hand, with WAL up to %s, of which the primary lacks all after %s",
			wal.FormatLSN(o.Adopted.LSN), wal.FormatLSN(common))
	case o.Separate && common > o.Adopted.LSN:
		return "it was adopted from a primary, and the cluster continues another server"
	}
	return ""
}

// objectToReplacing returns why the data must not be rewound or copied from a primary with a system
// identifier, or "".
func (h holding) objectToReplacing(how decide.Step, end wal.End, system string) string {
	switch {
	case h.system == "" || h.origin.Unused && end.Timeline == 1:
	case h.system != system:
		return fmt.Sprintf("it is another database: its system identifier is %s, the primary's is %s", h.system, system)
	case how == decide.CopyAgain && h.origin.Adopted.LSN != 0 && end.Timeline == h.origin.Adopted.Timeline:
		return "it was adopted and has never been able to follow the primary, so it may be a fork"
	}
	return ""
}

// keeps returns the message for data that this node does not give up.
func (s *server) keeps(reason string) string {
	return fmt.Sprintf("this node keeps the data in %s and stops PostgreSQL: %s. To set the data aside and copy the "+
		"primary's, run: aiondb-ha node discard %d", s.path(dataDir), reason, s.cfg.NodeID)
}

// editOrigin changes the origin durably. Callers see the change even if it cannot be saved.
func (st *store) editOrigin(edit func(*origin)) error {
	st.saving.Lock()
	defer st.saving.Unlock()
	st.update(func(h *holding) { edit(&h.origin) })
	return st.save(originFile, st.look().origin)
}

// markUsed records that a new database has been promoted.
func (st *store) markUsed() error { return st.editOrigin(func(o *origin) { o.Unused = false }) }

// notePromotionByHand marks the data as foreign if somebody else has promoted the running replica.
func (st *store) notePromotionByHand() {
	const reason = "somebody has promoted it by hand, and clients may have written to it"
	p := st.postmaster.Current()
	if p == nil || p.Launch.primary || p.Promoted.Load() || st.look().origin.Foreign != "" {
		return
	}
	// The node may begin a promotion meanwhile, so the process is asked again afterwards.
	if st.inProduction() && !p.Promoted.Load() && st.postmaster.Current() == p {
		if err := st.markForeign(reason); err != nil {
			st.cfg.Logger.Error("cannot record that; do not restart this node with this data", "error", err)
		}
	}
}
