package archiving

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Record is what a node knows about the archive of one database. Nodes store and exchange it as JSON.
type Record struct {
	System string `json:"system,omitempty"` // the identifier of the database
	// Since is the first timeline whose primary was seen to archive, or 0. Nothing is known of earlier ones.
	Since protocol.Epoch `json:"since,omitempty"`
	// Horizon is the timeline below which the record has been forgotten, so that it stays small.
	Horizon protocol.Epoch `json:"horizon,omitempty"`
	// Files has what the archive has accepted.
	Files Set `json:"files,omitempty"`
	// Waived has the refused files that a later backup does not need. They are no finding, but the nodes keep and
	// retry them for older backups.
	Waived Set    `json:"waived,omitempty"`
	Backup Backup `json:"backup,omitzero"` // the latest
	// Diverted is the end of the last segment that a primary's command may have dropped, or sent to another archive.
	Diverted protocol.Position `json:"diverted,omitzero"`
	// Upgraded means that a major upgrade has made this database, so that no backup of its predecessor leads here.
	Upgraded bool `json:"upgraded,omitempty"`
}

// Backup is a finished base backup.
type Backup struct {
	Start protocol.Position `json:"start"`
	Stop  protocol.LSN      `json:"stop"`
	At    time.Time         `json:"at,omitzero"` // zero: unknown
}

// Merge returns what two records know together. It ignores a record of another database.
func (r Record) Merge(other Record) Record {
	if other.System != r.System {
		return r
	}
	r.Since = min(cmp.Or(r.Since, other.Since), cmp.Or(other.Since, r.Since))
	r.Horizon, r.Upgraded = max(r.Horizon, other.Horizon), r.Upgraded || other.Upgraded
	r.Files = slices.DeleteFunc(r.Files.With(other.Files...), func(s Span) bool {
		return s.Timeline != 0 && s.Timeline < r.Horizon
	})
	r.Waived = r.Waived.With(other.Waived...).Without(r.Files)
	if other.Diverted.Compare(r.Diverted) > 0 {
		r.Diverted = other.Diverted
	}
	// Of two times for one backup, the later is that of a copy of its file.
	order, at := other.Backup.Start.Compare(r.Backup.Start), other.Backup.At
	if order > 0 || order == 0 && !at.IsZero() && (r.Backup.At.IsZero() || at.Before(r.Backup.At)) {
		r.Backup = other.Backup
	}
	return r
}

// Note is what a node tells the others.
type Note struct {
	Record
	// Epoch is that of the primary to which the other fields refer.
	Epoch     protocol.Epoch `json:"epoch,omitempty"`
	Offers    Set            `json:"offers,omitempty"`    // see Plan
	Delegated Set            `json:"delegated,omitempty"` // see Plan
	Refused   Set            `json:"refused,omitempty"`   // see View
	Failing   bool           `json:"failing,omitempty"`   // see Attempts.Failing
}

// ParseNote decodes a note, and brings its sets into order.
func ParseNote(text []byte) (n Note, _ error) {
	if err := json.Unmarshal(text, &n); err != nil {
		return Note{}, err
	}
	n.Files, n.Offers, n.Refused = n.Files.With(), n.Offers.With(), n.Refused.With()
	n.Waived, n.Delegated = n.Waived.With(), n.Delegated.With()
	return n, nil
}

// Unfinished is a directory below that of a server. It exists from the start of a backup by `aiondb-ha backup` until
// one has succeeded. pgBackRest can fail after pg_backup_stop, so its backups do not count meanwhile.
const Unfinished = "pgbackrest/unfinished"

// FirstUnfinished exists too if the repository has no other backup. The one in the Record then lies elsewhere.
const FirstUnfinished = Unfinished + "/first"
