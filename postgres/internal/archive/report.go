package archive

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/plan/archiving"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// stuckAfter is how long a file may wait without a failure. The server's archiver looks at least once a minute.
	stuckAfter = 70 * time.Second
	// behindAfter is how far an archive that works may be behind without a warning.
	behindAfter = time.Minute
	// lateAfter is how long the files of an earlier primary may wait without a warning. A restore stops at the first.
	lateAfter = 10 * time.Second
	// holeAfter is how long a hole lasts before it asks for a base backup. A note that ends it may be on its way.
	holeAfter = 3 * time.Second
)

// report is what a round publishes. Nobody changes it afterwards.
type report struct {
	at       time.Time // when its observation began
	off      bool      // the server does not archive
	note     []byte
	state    *protocol.ArchiveState
	warnings codes.List
	trouble  string // the first warning that waiting may not end
	owed     archiving.Set
	keepFrom protocol.LSN
	kept     uint64
}

const unsent = "the archive may lack the WAL files in %s (%v): repair it, or archive and remove them yourself"

// reportOff returns the report of a server that does not archive.
func (k *Keeper) reportOff() report {
	r := report{off: true}
	if names, _ := k.spool.names(); len(names) > 0 { // without an archive, an unreadable spool harms nobody
		r.warnings.Addf(codes.PostgresArchiveIncomplete, unsent, k.spool.path(""), "archive_mode is off")
	}
	return r
}

// reportUnread returns the report of a node that cannot read its WAL. It still tells its record, and keeps all WAL.
func (k *Keeper) reportUnread(err error) (r report) {
	r.note, _ = json.Marshal(archiving.Note{Record: k.observer.memory.Record}) // it has only numbers and a file's time
	if !errors.Is(err, errNoWAL) {
		r.warnings.Add(codes.PostgresArchiveIncomplete, "cannot tell which files the archive lacks: "+err.Error())
	}
	return r
}

// describe returns the report of a round. untidy is why it could not change the queue or the spool.
func (k *Keeper) describe(s sight, plan archiving.Plan, untidy error) report {
	o := &k.observer
	r := report{at: o.read, owed: plan.Owed, keepFrom: s.own.Start(plan.Keep), kept: plan.Keep.Count()}
	r.note, _ = json.Marshal(archiving.Note{Record: o.memory.Record, Epoch: o.signs.epoch, Offers: plan.Offers,
		Delegated: plan.Delegated, Refused: s.Refused, Failing: s.Failing}) // as above
	if len(plan.Lost)+len(plan.Rejected) == 0 || !s.Settled {
		k.holed = time.Time{}
	} else if k.holed = cmp.Or(k.holed, o.read); o.read.Sub(k.holed) < holeAfter {
		plan.Lost, plan.Rejected = nil, nil
	}
	if o.leads() && s.Settled {
		r.warnings = holes(s, plan)
	} else if s.OldPrimary && s.Settled && o.peers.Trusted { // that primary knows of no hole
		r.warnings = holes(s, archiving.Plan{Lost: plan.Lost.Without(s.Log.Of(s.Log.Epoch()))})
	}
	needsBackup := len(r.warnings) > 0 || plan.Unreachable || plan.Abandoned
	if r.warnings = append(r.warnings, k.failures(s, plan)...); len(r.warnings) > 0 {
		r.trouble = r.warnings[0].Text
	}
	if len(s.strange) > 0 {
		r.warnings.Addf(codes.PostgresArchiveIncomplete, "%s is damaged or of another database, so the node does not "+
			"archive it: move it elsewhere", k.spool.path(s.strange[0]))
	}
	if untidy != nil {
		r.warnings.Add(codes.PostgresFilesUnwritable, "cannot move a file that waits for the archive: "+untidy.Error())
	}
	if !o.leads() {
		return r
	}
	if late := plan.Owed.Without(s.Log.Of(s.Log.Epoch()).Segments()); len(late) > 0 && r.trouble == "" &&
		k.waited(s, late) > lateAfter {
		r.warnings.Addf(codes.PostgresArchiveIncomplete, "the archive still lacks %s since the primary changed, so a "+
			"restore would end there: the nodes are sending what they have", s.describe(late))
	} else if len(plan.Owed) > 0 && r.trouble == "" && k.waited(s, plan.Owed) > behindAfter {
		r.warnings.Addf(codes.PostgresArchiveIncomplete, "the archive is over a minute behind, and lacks %s: make "+
			"archive_command faster", s.describe(plan.Owed))
	}
	if plan.Unreachable {
		r.warnings.Add(codes.PostgresBackupNeeded, "no base backup was taken since the last recovery or major upgrade, "+
			"and a restore of an older one from the archive ends before that: take a base backup")
	} else if plan.Abandoned {
		r.warnings.Add(codes.PostgresBackupNeeded, "the last base backup lies on WAL that a failover has abandoned, so it "+
			"does not lead to the present: take a base backup")
	} else if why := o.whyCutOff(plan.Backup); why != "" {
		r.warnings.Add(codes.PostgresBackupNeeded, why)
		needsBackup = needsBackup || !s.diversion.any() // or the timer would take one after the other
	}
	r.state = &protocol.ArchiveState{CompleteTo: s.Log.Reach(plan.Owed), LastBackup: plan.Backup.At,
		NeedsBackup: needsBackup}
	if waiting := plan.Owed.Segments(); len(waiting) > 0 {
		r.state.LagBytes = waiting.Count() * s.Log.SegmentSize
		r.state.LagSeconds = k.waited(s, waiting).Round(time.Second).Seconds()
	}
	return r
}

// waited returns the age of the earliest file of a set. The primary may have changed several times since.
// A segment that this node lacks is older than the history of the next timeline.
func (k *Keeper) waited(s sight, owed archiving.Set) time.Duration {
	f := earliest(owed)
	since := cmp.Or(modified(k.spool.inWAL(s.name(f))), modified(k.spool.path(s.name(f))))
	for _, next := range s.Log.Lineage {
		if since.IsZero() && !f.IsHistory() && next.Epoch > f.Timeline {
			since = modified(k.server.WAL().HistoryFile(next.Epoch))
		}
	}
	return max(time.Since(cmp.Or(since, k.observer.began)), 0)
}

// holes returns the warnings that a new base backup ends.
func holes(s sight, plan archiving.Plan) (warnings codes.List) {
	if len(plan.Lost) > 0 {
		warnings.Addf(codes.PostgresArchiveHole, "the archive lacks %s, which no running node has, so a restore would end "+
			"there: take a base backup", s.describe(plan.Lost))
	}
	if len(plan.Rejected) > 0 {
		warnings.Addf(codes.PostgresArchiveHole, "the archive refuses %s, and may have no whole copy, so a restore could "+
			"end there: take a base backup, or set restore_command so that the node can compare", s.describe(plan.Rejected))
	}
	return warnings
}

// failures returns the warnings about what this node and its server try to send.
func (k *Keeper) failures(s sight, plan archiving.Plan) (warnings codes.List) {
	const stuck = "the WAL file %s has waited for the archive for over a minute: see whether archive_command hangs"
	switch o := &k.observer; {
	case o.failing != "":
		warnings.Addf(codes.PostgresArchiveFailing, "archiving fails for the WAL file %s: see the log of PostgreSQL",
			o.failing)
	case o.standing.Sealed.LSN != 0 && slices.ContainsFunc(o.queue, k.attempts.Tried): // no server can be asked
		warnings.Add(codes.PostgresArchiveFailing, k.failure.Error())
	case len(o.queue) > 0 && time.Since(o.moved) > stuckAfter:
		warnings.Addf(codes.PostgresArchiveStuck, stuck, o.queue[0])
	case k.sending != nil && time.Since(k.sending.began) > stuckAfter:
		warnings.Addf(codes.PostgresArchiveStuck, stuck, k.sending.name)
	}
	own := archiving.SetOf(plan.Send...).Within(plan.Owed).Without(s.Queued).Without(s.Others[s.Primary].Delegated)
	if s.Local == s.Primary {
		own = own.Without(plan.Rejected)
	}
	switch {
	case !slices.ContainsFunc(s.names(slices.Collect(own.All())), k.attempts.Tried):
	case len(own.Without(s.Spooled)) == 0:
		warnings.Addf(codes.PostgresArchiveIncomplete, unsent, k.spool.path(""), k.failure)
	default:
		warnings.Addf(codes.PostgresArchiveIncomplete, "the archive may lack %s (%v): repair it, or take a base backup if "+
			"it only refuses second copies", s.describe(own), k.failure)
	}
	return warnings
}
