package jsonlstore

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/config"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/survey"
	"github.com/aiondb/aiondb-ha/logstore"
)

// MaxDamageListed is the maximum length of Report.Damage. DamageCount counts all.
const MaxDamageListed = survey.MaxListed

// Report is the result of Verify.
type Report struct {
	File   string // path of the open part of the log
	Sealed int    // number of sealed parts
	Bytes  int64  // length of all parts without preallocated spaces
	Lines  int    // number of lines, including blank ones
	// RoomBytes is the number of preallocated spaces after the last entry.
	RoomBytes int64

	Entries     int    // number of valid entries
	First, Last uint64 // indexes of the first and the last entry; 0, 0: none
	Terms       []TermSpan
	Commit      uint64 // commit index; 0: unknown
	// Torn is an interrupted or running write after the last entry; nil if there is
	// none. It was never acknowledged.
	Torn *TornTail
	// Damage lists up to MaxDamageListed errors in the order of the log, then that
	// of the state file. It includes unusable index files, which cause no loss of
	// entries.
	Damage      []*logstore.CorruptionError
	DamageCount int

	State StateReport
	Plan  Plan
}

// Plan describes what Open and Repair would do to a directory.
type Plan struct {
	// Refusal is the error that Open would return; nil: the directory opens. Open does not decode payloads
	// or read a sealed part that fits its index file, so it leaves damage there to GetLog.
	Refusal *logstore.CorruptionError
	// Recovery lists what Open would change, in words for people. It loses no acknowledged entry.
	Recovery []string
	// Repair is the result of PlanRepair without options, and Unrepairable its error.
	Repair       RepairPlan
	Unrepairable error
}

// TornTail describes the remains of an interrupted write. It was never
// acknowledged, and the next Open removes it.
type TornTail struct {
	Line   int    // number of its first line, from 1
	Offset int64  // byte offset of its first line
	Bytes  int64  // length up to the end of the file
	Reason string // why its first line is invalid
}

// TermSpan is a range of consecutive entries with the same term.
type TermSpan struct{ Term, First, Last uint64 }

// StateReport is the content of raft_state.json.
type StateReport struct {
	File    string
	Missing bool // the file does not exist
	Damaged bool // the file is damaged; the fields below are empty
	Foreign bool // written by the AionDB crate, without a checksum
	// Torn means that a change of the file was interrupted or is running. The
	// fields below have the new state, which the next start restores. This is not
	// damage.
	Torn        bool
	CurrentTerm uint64
	VotedTerm   uint64 // term of the last vote; 0: none
	VotedFor    string // candidate of the last vote, as encoded by Raft's transport
	CommitIndex uint64
}

// OK reports whether nothing is damaged. An interrupted write is not damage.
func (r *Report) OK() bool { return r.DamageCount == 0 }

// Verify reads and checks a complete state directory: every checksum and every
// payload, the contiguity of the entries, the index files, and the state file
// against the log. It takes no lock and changes nothing, so a node may use the
// directory meanwhile. Damage is in the report; an error means that the directory
// could not be read.
func Verify(dir string, opts ...Option) (Report, error) {
	o, sv, err := inspect(dir, opts, survey.Payloads)
	if err != nil {
		return Report{}, err
	}
	r := newReport(sv)
	r.Plan.Repair, r.Plan.Unrepairable = planRepair(sv, RepairOptions{})
	if !r.OK() { // find out whether Open reads as far as the damage
		sv, err = survey.Settled(func() (*survey.Result, error) {
			return survey.Read(o, dir, survey.Request{Depth: survey.Heads})
		})
	}
	if err == nil {
		r.Plan.Recovery = sv.Steps()
	} else if !errors.As(err, &r.Plan.Refusal) {
		return r, err
	}
	return r, nil
}

// inspect surveys a state directory that a node may be using.
func inspect(dir string, opts []Option, depth survey.Depth) (o config.Options, sv *survey.Result, err error) {
	if o, err = collectFor(dir, opts); err == nil {
		sv, err = survey.Settled(func() (*survey.Result, error) { return survey.Read(o, dir, survey.Request{Depth: depth}) })
	}
	if err == nil && len(sv.All) == 0 && sv.Loaded.St == nil && sv.Damage.Count == 0 {
		err = fmt.Errorf("%s contains neither %s nor %s: not a state directory", dir, LogFile, StateFile)
	}
	return o, sv, err
}

func newReport(sv *survey.Result) Report {
	r := Report{
		File: sv.LogPath(), Entries: sv.Entries.Count, First: sv.Entries.First, Last: sv.Entries.Last,
		Commit: min(sv.Commit, sv.Entries.Last), Torn: (*TornTail)(sv.Torn),
		Damage: sv.Damage.List, DamageCount: sv.Damage.Count,
		State: StateReport{File: filepath.Join(sv.Dir, StateFile), Damaged: sv.StateDamage != nil, Torn: sv.Loaded.Torn},
	}
	r.Sealed, r.Bytes, r.Lines, r.RoomBytes = sv.Sizes()
	for _, t := range sv.Terms {
		r.Terms = append(r.Terms, TermSpan(t))
	}
	if s, st := &r.State, sv.Loaded.St; st != nil {
		s.Foreign, s.CommitIndex, s.VotedFor = st.Foreign, st.Commit, string(st.Values[logstore.KeyLastVoteCand])
		s.CurrentTerm, s.VotedTerm = st.Term(logstore.KeyCurrentTerm), st.Term(logstore.KeyLastVoteTerm)
		if st.Foreign || st.Commit <= sv.Last {
			r.Commit = max(r.Commit, min(st.Commit, r.Last))
		}
	} else {
		s.Missing = !s.Damaged
	}
	return r
}
