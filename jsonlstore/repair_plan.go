package jsonlstore

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/survey"
	"github.com/aiondb/aiondb-ha/logstore"
)

// RepairOptions are the decisions of an operator. The zero value allows no reset.
type RepairOptions struct {
	// ResetState allows Repair to derive a new raft_state.json from the log if the
	// file is damaged, or missing next to a damaged log. Votes in terms above the
	// highest in the log are then forgotten, and the node may vote a second time in
	// one of them.
	ResetState bool
	// Now is the time in the names of the copies; zero: the current time.
	Now time.Time
}

// RepairPlan describes the damage in a state directory and what Repair does about
// it.
type RepairPlan struct {
	Dir   string
	Log   LogRepair
	State StateRepair
	// Torn is an interrupted write, which the next Open removes without a repair.
	// It is nil if the log is damaged too.
	Torn *TornTail
}

// LogRepair describes the repair of the log. Everything before the first damage is
// kept, and the rest is removed.
type LogRepair struct {
	File  string // the current or future open part
	Bytes int64  // its length without preallocated spaces
	Lines int    // its number of lines

	// Cut means that the log loses its end: File is truncated to KeptBytes, and all
	// of Removed are removed.
	Cut     bool
	Removed []string // parts after File; they are renamed and kept as copies
	// Link is the second name of raft_log.jsonl, left by a crash during sealing.
	// Repair removes it first. "": there is none, or the log is not changed.
	Link string
	// DropBytes is how much is removed at the start of File, because lines of
	// deleted entries are damaged there (DeletedDamage). This loses no entry.
	DropBytes     int64
	DeletedDamage []*logstore.CorruptionError
	Indexes       []string // index files that are rebuilt
	// Damage lists up to MaxDamageListed damaged places in the order of the log.
	Damage      []*logstore.CorruptionError
	DamageCount int

	KeptEntries         int
	KeptFirst, KeptLast uint64 // indexes of the kept entries in all parts; 0, 0: none
	KeptLines           int    // number of lines kept in File
	KeptBytes           int64

	// Entries after the first damage that are readable, but cannot be kept because
	// those before them are lost.
	LostReadable                        int
	LostReadableFirst, LostReadableLast uint64
	// LostFirst and LostLast are the indexes of the lost entries, as far as known;
	// 0: none, or unknown.
	LostFirst, LostLast uint64
	// LostCommitted is the highest lost index that is known to be committed; 0:
	// none.
	LostCommitted uint64
	// LostAcknowledged means that this node is known to have acknowledged some of
	// the lost entries. If it is false and entries are lost, that is still
	// possible.
	LostAcknowledged bool
}

// StateRepair describes the repair of raft_state.json.
type StateRepair struct {
	File    string
	Problem string // why it is unusable; "": it is valid
	Missing bool   // the file does not exist

	// NeedsReset means that Repair requires RepairOptions.ResetState.
	NeedsReset bool
	// Reset means that the file is derived from the log. Term is the highest in the
	// log, and the vote in it counts as used. Term is set even if a reset is not
	// allowed.
	Reset bool
	Term  uint64
	// RaiseTerm means that the current term is below the highest in the removed
	// part of the log. It is raised to Term, and the vote in it counts as used.
	RaiseTerm bool
	// LowerCommit means that the commit index is above the last remaining entry.
	LowerCommit          bool
	CommitWas, CommitNow uint64

	next *statefile.State // state to write; nil: unchanged
	was  *statefile.State // state with the old bounds of the log, in effect until the log is changed; nil: next
}

// Needed reports whether there is anything to repair.
func (p *RepairPlan) Needed() bool {
	return p.Log.Cut || p.Log.DropBytes > 0 || len(p.Log.Indexes) > 0 || p.State.NeedsReset || p.State.next != nil
}

// ErrNeedsReset is wrapped if Repair would have to derive raft_state.json from the
// log without permission.
var ErrNeedsReset = errors.New("deriving a new state file from the log requires permission")

// ErrNotRepairable is wrapped if no usable log would remain.
var ErrNotRepairable = errors.New("this log cannot be repaired")

// PlanRepair returns what Repair would do with the same options. It takes no lock
// and changes nothing.
func PlanRepair(dir string, r RepairOptions, opts ...Option) (RepairPlan, error) {
	_, sv, err := inspect(dir, opts, survey.Payloads)
	if err != nil {
		return RepairPlan{}, err
	}
	return planRepair(sv, r)
}

// planRepair returns the part of the plan that needs confirmation. It only looks at the survey.
func planRepair(sv *survey.Result, r RepairOptions) (RepairPlan, error) {
	p := RepairPlan{Dir: sv.Dir, Log: LogRepair{File: sv.LogPath()},
		State: StateRepair{File: filepath.Join(sv.Dir, StateFile)}}
	p.Log.plan(sv)
	if err := p.Log.obstacle(sv); err != nil {
		return RepairPlan{}, err
	}
	if !p.Log.Cut && p.Log.DropBytes == 0 {
		p.Torn = (*TornTail)(sv.Torn)
	}
	p.State.plan(sv, &p.Log, r.ResetState)
	p.Log.judge(sv, max(sv.Commit, p.State.CommitWas))
	return p, nil
}

// obstacle returns why the repair would leave no usable log, or nil.
func (l *LogRepair) obstacle(sv *survey.Result) error {
	const orEmpty = "back or, while all other nodes run, start the node with an empty directory"
	switch {
	case sv.LostFront > 0:
		return fmt.Errorf("%s: %w: the entries %d to %d at its start are missing, and the rest is unusable without "+
			"them: put the missing file %s", sv.Dir, ErrNotRepairable, sv.First(), sv.LostFront, orEmpty)
	case sv.Deleted.Count > 0 && !l.Cut && l.DropBytes == 0: // no entry follows
		return fmt.Errorf("%w: %w", ErrNotRepairable, sv.Deleted.List[0])
	case sv.Stuck != nil:
		return fmt.Errorf("%w: %w", ErrNotRepairable, sv.Stuck)
	}
	for _, x := range sv.Parts {
		if x.Passed && l.rebuilds(x) {
			return fmt.Errorf("%s: %w: it is unusable and cannot be rebuilt, because lines of deleted entries in %s are "+
				"damaged: put the index file %s", logfile.IndexPath(sv.Dir, x.First), ErrNotRepairable, x.Path, orEmpty)
		}
	}
	return nil
}

// rebuilds reports whether a part stays sealed and needs a new index file.
func (l *LogRepair) rebuilds(x survey.Part) bool {
	return x.BadIndex != nil && x.Path != l.File && !slices.Contains(l.Removed, x.Path)
}

// plan decides which part of the log is kept.
func (l *LogRepair) plan(sv *survey.Result) {
	_, l.Bytes, l.Lines, _ = sv.Sizes()
	l.Damage, l.DamageCount = sv.Loss.List, sv.Loss.Count
	l.KeptEntries, l.KeptFirst, l.KeptLast = sv.Kept.Count, sv.Kept.First, sv.Kept.Last
	l.KeptLines, l.KeptBytes = l.Lines, l.Bytes
	if l.Cut = l.DamageCount > 0; l.Cut {
		l.KeptLines, l.KeptBytes = sv.KeptTo.Line, sv.KeptTo.End
		l.LostReadable, l.LostReadableFirst, l.LostReadableLast = sv.Behind.Count, sv.Behind.First, sv.Behind.Last
		l.planParts(sv)
	}
	l.planFront(sv)
	if l.Cut || l.DropBytes > 0 {
		l.Link = sv.Link
	}
	for _, x := range sv.Parts {
		if l.rebuilds(x) {
			l.Indexes = append(l.Indexes, logfile.IndexPath(sv.Dir, x.First))
		}
	}
}

// planParts finds the part that contains the last kept entry, which becomes the
// open part, and the parts to remove.
func (l *LogRepair) planParts(sv *survey.Result) {
	at := sv.KeptTo.Path
	switch {
	case at != "":
	case len(sv.Parts) > 0:
		at = sv.Parts[0].Path
	case len(sv.All) > 0 && sv.All[0].Path != sv.Link:
		at = sv.All[0].Path
	default:
		at = sv.LogPath()
	}
	l.File = at
	for _, x := range sv.Parts {
		if x.Path == at {
			l.Bytes, l.Lines = x.Bytes(), x.Lines
		}
	}
	behind := false
	for _, p := range sv.All {
		behind = behind || p.Path == at
		// An unfinished deletion should have removed it, or it starts within the
		// open part.
		beside := at == sv.LogPath() && p.Sealed && sv.Base != 0 && p.First >= sv.Base
		if p.Path != at && p.Path != sv.Link && (behind || beside || l.KeptLast == 0) {
			l.Removed = append(l.Removed, p.Path)
		}
	}
}

// planFront finds damaged lines of deleted entries in the current or future open
// part, because Open reads all of that part.
func (l *LogRepair) planFront(sv *survey.Result) {
	for _, x := range sv.Parts {
		if x.Path != l.File || !x.Passed || x.Live <= 0 || l.KeptLast == 0 || !l.Cut && x.Sealed {
			continue
		}
		l.DropBytes, l.DeletedDamage = x.Live, sv.Deleted.List
		if l.Cut {
			continue
		}
		l.Bytes, l.Lines, l.KeptLines, l.KeptBytes = x.Bytes(), x.Lines, x.Lines, x.End
		for _, p := range sv.All {
			// An unfinished deletion should have removed it. After dropFront, Open
			// could not recognize it any more.
			if p.Sealed && p.Path != sv.Link && sv.Base != 0 && p.First >= sv.Base {
				l.Removed = append(l.Removed, p.Path)
			}
		}
	}
}

// judge determines which entries are lost, given the known commit index.
func (l *LogRepair) judge(sv *survey.Result, commit uint64) {
	if l.Cut {
		l.LostFirst = l.Damage[0].Index
		if l.KeptLast > 0 {
			l.LostFirst = l.KeptLast + 1
		}
		for _, d := range l.Damage {
			l.LostLast = max(l.LostLast, d.Index)
		}
		l.LostLast = max(l.LostLast, sv.Behind.Last, l.LostFirst)
		l.LostAcknowledged = sv.LaterBatch
		if after, cutting := sv.Cut(); cutting && l.KeptLast == after {
			l.LostFirst, l.LostLast, l.LostAcknowledged = 0, 0, false // these entries were already deleted
		}
	}
	if want, ok := sv.Reaches(l.KeptLast); !ok {
		l.LostLast, l.LostAcknowledged = max(l.LostLast, want), true
	}
	if commit > l.KeptLast {
		if l.LostFirst == 0 && l.KeptLast > 0 {
			l.LostFirst = l.KeptLast + 1
		}
		l.LostLast = max(l.LostLast, commit)
		l.LostCommitted, l.LostAcknowledged = commit, true
	}
}

// plan decides about the state file, given the repair of the log.
func (s *StateRepair) plan(sv *survey.Result, l *LogRepair, reset bool) {
	state, damage := sv.Loaded.St, sv.StateDamage
	s.Term = sv.MaxTerm
	switch {
	case damage != nil:
		s.Problem = damage.Reason
	case state == nil && !l.Cut:
		s.Missing = true // Open derives it from the log
		return
	case state == nil:
		s.Missing, s.Problem = true, "it is missing"
	default:
		s.adjust(state, l)
		return
	}
	s.NeedsReset, s.Reset = true, reset
	if reset {
		s.next = statefile.Derive(sv.MaxTerm)
	}
}

// adjust adapts a valid state to the remaining log.
func (s *StateRepair) adjust(state *statefile.State, l *LogRepair) {
	term := state.Term(logstore.KeyCurrentTerm)
	next := &statefile.State{Values: maps.Clone(state.Values), Commit: min(state.Commit, l.KeptLast), First: state.First,
		Cut: state.Cut}
	if l.Cut {
		next.Cut = nil // the repair removes these entries
	}
	if l.KeptLast < next.First {
		next.First = 0 // no entry remains, and the next one may have any index
	}
	changed := next.First != state.First || next.Cut != state.Cut
	// A state file of the AionDB crate may be older or newer than the log.
	s.LowerCommit = state.Commit > l.KeptLast && (!state.Foreign || l.Cut)
	s.CommitWas, s.CommitNow = state.Commit, state.Commit
	if s.LowerCommit {
		s.CommitNow = next.Commit
	}
	if state.Foreign && !l.Cut {
		s.CommitWas, s.CommitNow = 0, 0
	}
	if s.RaiseTerm = l.Cut && term < s.Term; s.RaiseTerm {
		maps.Copy(next.Values, statefile.Derive(s.Term).Values)
	} else {
		s.Term = term
	}
	if s.LowerCommit || s.RaiseTerm || changed {
		s.next = next
		s.was = state
	}
}
