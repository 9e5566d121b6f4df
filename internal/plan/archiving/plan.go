package archiving

import (
	"slices"

	"github.com/aiondb/aiondb-ha/protocol"
)

// keptTimelines is how many of the last timelines a Record always covers.
const keptTimelines = 16

// View is what a node observes.
type View struct {
	Local   protocol.NodeID
	Primary protocol.NodeID // NoNode: there is none
	Log     Log             // of the primary, as far as this node knows it
	Record  Record
	Others  map[protocol.NodeID]Note
	// Settled means that the nodes have had time to tell what they know since the primary changed.
	Settled bool
	// OldPrimary means that the primary runs a release that sends only its own timeline.
	OldPrimary bool

	Held    Set // the complete segments in pg_wal, and the history files that this node can write
	Spooled Set // the files that it keeps outside of pg_wal
	Queued  Set // the files that the primary's own server has still to archive
	// Blocked means that this server fails to archive its next file, or has stopped.
	Blocked bool
	Refused Set  // the files that the archive refuses from this node, although it accepts others
	Overdue Set  // see Attempts.Overdue
	Failing bool // see Attempts.Failing
}

// Plan is what follows from a View.
type Plan struct {
	// Owed has the files that the archive lacks, apart from those that are beyond help and that a backup supersedes.
	Owed Set
	// Offers has the files on this node that the archive lacks, and that are delegated or of earlier timelines.
	Offers Set
	// Delegated has the segments that the primary has failed to send for long. A replica may have better access.
	Delegated Set
	// Send has the files for this node to send, the most urgent first.
	Send []File
	// Keep has the segments that must stay in pg_wal.
	Keep Set
	// Spool has the refused segments to copy from there. They may wait for ever, and a slot would keep all later WAL.
	Spool Set
	// Lost and Rejected are the holes after the last backup: the segments that no answering node has, and the files that
	// the archive refuses. It may have a whole copy of the latter, or the part that a dying primary has written.
	Lost, Rejected Set
	// Backup is the last backup, if it leads to the primary's timeline.
	Backup Backup
	// Abandoned means that the last backup lies on WAL that the primary's timeline has left behind.
	Abandoned bool
	// Unreachable means that a recovery or a major upgrade lies between all backups and the primary's timeline.
	Unreachable bool
	Horizon     protocol.Epoch // for the Record
	Waived      Set            // likewise
}

// Decide returns the plan of a node.
func Decide(v View) (p Plan) {
	r, all := v.Record, v.Log.Files(0)
	// The record cannot note a segment before its horizon, so only a removal from the spool ends the sending of one.
	v.Held = v.Held.Without(all.Without(v.Log.Files(r.Horizon)).Segments())
	has, primary := v.Held.With(v.Spooled...), v.Others[v.Primary]
	if v.Local == v.Primary {
		primary = Note{Offers: has, Refused: v.Refused}
	} else if !v.current(primary) {
		primary = Note{}
	}
	refused, offered := v.Refused, Set{}
	for _, n := range v.Others {
		if v.current(n) {
			refused, offered = refused.With(n.Refused...), offered.With(n.Offers...)
		}
	}
	// A replica cannot tell a refusal from its own lack of access, so the primary judges the files that it has.
	refused = refused.Without(primary.Offers).Without(v.Log.Of(v.Log.Epoch())).With(primary.Refused...)
	needed := v.Spooled.With(v.Queued...).With(offered...).Within(all)
	if r.Since != 0 {
		needed = needed.With(v.Log.Files(max(r.Since, r.Horizon))...)
	}
	lacking := needed.Without(r.Files)
	p.Offers = lacking.Within(has).Without(v.Log.Of(v.Log.Epoch()).Without(primary.Delegated))

	if v.Log.Lineage.EpochAt(r.Backup.Stop) == r.Backup.Start.Timeline {
		p.Backup = r.Backup
	}
	p.Abandoned = p.Backup.Stop != r.Backup.Stop
	superseded := Log{v.Log.Lineage, p.Backup.Start.LSN, v.Log.SegmentSize}.Files(0).Segments().
		With(Span{To: uint64(min(p.Backup.Start.Timeline+1, v.Log.Epoch()))}) // history files, but never the last
	lost := lacking.Without(has).Without(offered).Segments()
	p.Waived = refused.With(r.Waived...).Within(superseded)
	p.Owed = lacking.Without(p.Waived).Without(lost.Within(superseded))
	p.Lost, p.Rejected = p.Owed.Within(lost), p.Owed.Within(refused).Without(SetOf(History(v.Log.Epoch())))
	p.Spool = lacking.Within(refused.With(p.Waived...)).Within(v.Held).Without(v.Spooled).Segments()
	p.Keep = p.Owed.Within(v.Held).Without(v.Spooled).Segments()
	share := v.share(lacking.Within(has), p.Offers)
	if v.Local == v.Primary && len(v.Overdue.Within(p.Owed)) > 0 {
		p.Delegated = share.Within(p.Owed).Segments()
	}
	p.Send = v.order(share, lacking.Without(refused))
	p.Send = append(p.Send, v.abandoned(all)...)
	p.Unreachable = v.unreachable(p.Backup)

	if n := len(v.Log.Lineage) - keptTimelines; n > 0 && v.Local == v.Primary && v.Settled {
		if horizon := v.Log.Lineage[n].Epoch; horizon > r.Since && len(p.Owed.Without(v.Log.Files(horizon))) == 0 {
			p.Horizon = horizon
		}
	}
	return p
}

// current reports whether a note is about the same database and primary.
func (v View) current(n Note) bool { return n.System == v.Record.System && n.Epoch == v.Log.Epoch() }

// share returns the part of the lacking files on this node that it sends. The primary sends all that it has. Any other
// file, and a delegated one, falls to the replica with the lowest ID, unless that one fails.
func (v View) share(has, offers Set) Set {
	if v.Local == v.Primary {
		if !v.Settled {
			has = has.Without(offers)
		}
		if v.Blocked {
			return has.With(v.Queued.Segments()...)
		}
		return has.Without(v.Queued)
	}
	switch {
	case !v.Settled:
		return nil
	case v.Primary == protocol.NoNode:
		return has.Within(v.Spooled)
	case !v.OldPrimary && !v.current(v.Others[v.Primary]):
		return offers.Within(v.Spooled)
	}
	for id, n := range v.Others {
		if v.current(n) && (id == v.Primary || v.Failing && !n.Failing || v.Failing == n.Failing && id < v.Local) {
			offers = offers.Without(n.Offers.Without(n.Delegated))
		}
	}
	return offers
}

// order puts WAL before history files. The file of a skipped epoch waits for the next one, so that the row of history
// files never ends at a timeline without WAL.
func (v View) order(share, awaited Set) []File {
	files := slices.Collect(share.Segments().All())
	for f := range share.Histories().All() {
		if epoch := protocol.Epoch(f.Number); !v.Log.Skips(epoch) || !awaited.Has(History(epoch+1)) {
			files = append(files, f)
		}
	}
	return files
}

// abandoned returns the spooled files beyond a fork that are due. They may be the only copy of commits that a recovery
// gave up. A restore would replay such a segment if the archive lacked the one with the fork, so it waits for that.
func (v View) abandoned(all Set) (files []File) {
	if !v.Settled {
		return nil
	}
	for f := range v.Spooled.Without(all).Without(v.Record.Files).All() {
		i := slices.IndexFunc(v.Log.Lineage, func(s protocol.Segment) bool { return s.Epoch == f.Timeline })
		if i >= 0 && v.Log.Lineage[i].End != protocol.MaxLSN {
			n := v.Log.number(v.Log.Lineage[i].End)
			fork := File{v.Log.Lineage.EpochAt(protocol.LSN((n + 1) * v.Log.SegmentSize)), n}
			if v.Record.Since != 0 && fork.Timeline >= max(v.Record.Since, v.Record.Horizon) && !v.Record.Files.Has(fork) {
				continue
			}
		}
		files = append(files, f)
	}
	return files
}

// unreachable implements Plan.Unreachable.
func (v View) unreachable(last Backup) bool {
	for i, s := range v.Log.Lineage[1:] {
		if s.Epoch-v.Log.Lineage[i].Epoch > MaxFilled && s.Epoch >= v.Record.Since && s.Epoch > last.Start.Timeline {
			return true
		}
	}
	return v.Record.Upgraded && last.Stop == 0
}
