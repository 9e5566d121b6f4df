package jsonlstore

import (
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/survey"
	"github.com/aiondb/aiondb-ha/logstore"
)

// Stats contains statistics of a state directory.
type Stats struct {
	File   string // path of the open part of the log
	Sealed int    // number of sealed parts
	Bytes  int64  // length of all parts without preallocated spaces
	Lines  int    // number of lines, including blank ones

	Entries     int
	First, Last uint64 // indexes of the first and the last entry; 0, 0: none
	Terms       []TermSpan
	Batches     int            // number of batches that the entries were written in
	Types       map[string]int // entries by type: command, noop, configuration, …
	// Commands counts the commands by name. {"KvWrite":{…}} and "KvWrite" are named
	// KvWrite; other commands are counted as json, text or binary.
	Commands  map[string]int
	Commit    uint64 // commit index; 0: unknown
	RoomBytes int64  // preallocated spaces

	Torn        *TornTail // interrupted or running write after the last entry; nil: none
	DamageCount int       // number of damaged places; Verify lists them

	State      StateReport
	StateError *logstore.CorruptionError // damage in raft_state.json; nil: none
}

// Stat returns statistics of a state directory. Like Verify, it takes no lock and
// changes nothing. An error means that the directory could not be read.
func Stat(dir string, opts ...Option) (Stats, error) {
	_, sv, err := inspect(dir, opts, survey.Commands)
	if err != nil {
		return Stats{}, err
	}
	r := newReport(sv)
	return Stats{
		File: r.File, Sealed: r.Sealed, Bytes: r.Bytes, Lines: r.Lines, RoomBytes: r.RoomBytes,
		Entries: r.Entries, First: r.First, Last: r.Last, Terms: r.Terms, Commit: r.Commit,
		Batches: sv.Batches, Types: sv.Types, Commands: sv.Commands,
		Torn: r.Torn, DamageCount: r.DamageCount, State: r.State, StateError: sv.StateDamage,
	}, nil
}
