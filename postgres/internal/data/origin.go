package data

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// OriginFile has the origin of data that is not a copy of a primary's.
const OriginFile = "origin"

// Origin records what the timelines do not tell about the data: whether all of it is the cluster's.
type Origin struct {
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

// ObjectToFollowing returns why WAL with this origin must be neither continued nor cut to fit a lineage, or "".
func (o Origin) ObjectToFollowing(end wal.End, lineage protocol.Lineage) string {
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

// ObjectToReplacing returns why the data must not be rewound or copied from a primary with a system
// identifier, or "".
func (h Holding) ObjectToReplacing(how decide.Step, end wal.End, system string) string {
	switch {
	case h.System == "" || h.Origin.Unused && end.Timeline == 1:
	case h.System != system:
		return fmt.Sprintf("it is another database: its system identifier is %s, the primary's is %s", h.System, system)
	case how == decide.CopyAgain && h.Origin.Adopted.LSN != 0 && end.Timeline == h.Origin.Adopted.Timeline:
		return "it was adopted and has never been able to follow the primary, so it may be a fork"
	}
	return ""
}

// EditOrigin changes the origin durably. Callers see the change even if it cannot be saved.
func (st *Store) EditOrigin(edit func(*Origin)) error {
	st.saving.Lock()
	defer st.saving.Unlock()
	st.holding.Update(func(h *Holding) { edit(&h.Origin) })
	return st.Server.Save(OriginFile, st.Look().Origin)
}

// MarkUsed records that a new database has been promoted.
func (st *Store) MarkUsed() error { return st.EditOrigin(func(o *Origin) { o.Unused = false }) }

// NotePromotionByHand marks the data as foreign if somebody else has promoted the running replica.
func (st *Store) NotePromotionByHand() {
	const reason = "somebody has promoted it by hand, and clients may have written to it"
	p := st.Server.Current()
	if p == nil || p.Launch.Primary || p.Promoted.Load() || st.Look().Origin.Foreign != "" {
		return
	}
	// The node may begin a promotion meanwhile, so the process is asked again afterwards.
	if st.InProduction() && !p.Promoted.Load() && st.Server.Current() == p {
		if err := st.markForeign(reason); err != nil {
			st.Server.Log.Error("cannot record that; do not restart this node with this data", "error", err)
		}
	}
}

const (
	// FollowedFile has the last epoch of which this node has received records. It never writes that timeline.
	FollowedFile = "followed"
	// signalFile has the change time of the StandbyFile with which the node has last started a replica.
	signalFile = "signal"
)

// The reasons for which data is foreign after a change by hand.
const (
	resetByHand    = "its WAL has a gap, from pg_resetwal or from wal_level = minimal"
	forkedByHand   = "somebody has run it as a primary without its node, and clients may have written to it"
	restoredByHand = "somebody has run it without its node, and the node's last record is no longer in its WAL, " +
		"as after a restore or pg_resetwal"
)

// noteChangesByHand finds out whether somebody has written WAL without the node. On a replica, such WAL
// claims positions at which the cluster has other records, and would win an election. On a former primary it may
// have commits that were acknowledged without a quorum.
func (st *Store) noteChangesByHand(ctx context.Context) error {
	if st.Look().Origin.Foreign != "" {
		return nil
	}
	control, unreadable := wal.ReadControlHead(st.Server.Data())
	if unreadable != nil {
		return nil //nolint:nilerr // such data has no position, and the follower reports it
	}
	if fields, _ := st.Server.Control(ctx, st.Server.Data()); fields["wal_level setting"] == "minimal" {
		return st.markForeign(resetByHand)
	}
	var led wal.Mark
	var followed protocol.Epoch
	var signaled int64
	err := errors.Join(st.Server.Load(LedFile, &led), st.Server.Load(FollowedFile, &followed),
		st.Server.Load(signalFile, &signaled))
	if err != nil {
		return err
	}
	// A new copy has the control file of its primary, and adopted data was written without a node.
	justAdopted := led.Timeline+followed == 0 &&
		(st.Look().Origin.From != "" || !files.Exists(st.Server.Path(process.LimitsFile)))
	// A later start as a replica hides the state, but the server has needed another signal file for that.
	hidden := st.startedByHand() && signaled != 0 && signaled != signalTime(st.Server.Home)
	wasPrimary := control.State == wal.ShutDown || control.State == wal.InProduction || hidden
	if !wasPrimary || files.Exists(st.Server.DataPath(process.LabelFile)) || justAdopted {
		return nil
	}
	switch end, err := st.WAL.End(); {
	case err == nil && end.Timeline == led.Timeline:
		return st.noteContinuation(led, end)
	case err == nil && end.Timeline == followed, st.startedByHand():
		return st.markForeign(forkedByHand)
	}
	return nil // the follower reports WAL that cannot be read
}

// noteContinuation is noteChangesByHand for WAL that ends on this node's own timeline. Its position says what it
// has only if it continues what the node wrote.
func (st *Store) noteContinuation(led wal.Mark, end wal.End) error {
	switch kept, reset, err := st.WAL.Since(led); {
	case err != nil:
		return err
	case reset:
		return st.markForeign(resetByHand)
	case !st.startedByHand():
		return nil
	case !kept:
		return st.markForeign(restoredByHand)
	}
	st.Server.Log.Warn("somebody has run PostgreSQL without its node; the node adopts that WAL, and never rewinds it")
	return st.EditOrigin(func(o *Origin) { o.Adopted = end.Position })
}

// markForeign records for good that the data belongs to no timeline of the cluster.
func (st *Store) markForeign(reason string) error {
	st.Server.Log.Error(st.Server.Keeps(reason, false))
	return st.EditOrigin(func(o *Origin) { o.Foreign = reason })
}

// startedByHand reports whether the last postmaster had another command line than a node's.
func (st *Store) startedByHand() bool {
	options, _ := os.ReadFile(st.Server.DataPath("postmaster.opts")) // new data has none, and a crash may cut it short
	return strings.HasSuffix(string(options), "\n") && !strings.Contains(string(options), `"primary_conninfo=`)
}

// signalTime returns when the StandbyFile was created or renamed, or 0 if there is none.
func signalTime(home *process.Home) int64 {
	var file unix.Stat_t
	if unix.Stat(home.DataPath(process.StandbyFile), &file) != nil {
		return 0
	}
	return file.Ctim.Nano()
}

// InProduction reports whether a server that was started as a replica has been promoted.
func (st *Store) InProduction() bool {
	if files.Exists(st.Server.DataPath(process.StandbyFile)) {
		return false
	}
	control, err := wal.ReadControlHead(st.Server.Data())
	return err == nil && control.State == wal.InProduction
}
