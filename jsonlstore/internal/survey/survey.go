// Package survey is the only reader of a state directory. It decides which files belong to the log, what is
// damaged, and what a crash left unfinished. Open, Verify, Repair, Stat, Cat and Tail act on its result.
package survey

import (
	"errors"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/config"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// ErrMoved is wrapped if a node changed the log during a survey, so that the result is unknown.
var ErrMoved = errors.New("the log changed while it was read")

// Attempts is how often a survey is started if the log keeps changing.
const Attempts = 20

// Depth selects how much a survey reads. Each depth includes the previous one.
type Depth int

// The depths of a survey.
const (
	// Heads reads the open part, and a sealed part only if the head of its index file does not fit it.
	// The first damage outside an index file ends the survey as its error.
	Heads    Depth = iota
	Lines          // checks every line and every index file, and continues after damage
	Payloads       // decodes and counts the entries
	Commands       // counts them by type and command
)

// Request describes a survey. The functions may be nil; an error from one ends the survey.
type Request struct {
	Depth Depth
	// Hold opens the current and the future open part for a caller that has locked the directory. The
	// caller closes these files.
	Hold func(path string) (vfs.File, error)
	// Visit gets every entry of the log in order. It may keep entry, which is nil below Payloads.
	Visit func(path string, line logfile.Line, index uint64, entry *raft.Log) error
	// Found gets every damaged place in the parts and their index files.
	Found func(*logstore.CorruptionError) error
}

// Result describes a state directory at one point in time.
type Result struct {
	Dir string
	logfile.Listing
	layout
	findings
	tally

	Loaded   statefile.Loaded
	Expected []byte        // text of logfile.ExpectedName; nil: there is none
	Parts    []Part        // the parts of the log
	Last     uint64        // index of the last valid entry before an interrupted write; 0: none
	Torn     *logfile.Torn // interrupted write in the open part
}

// walker is a survey in progress.
type walker struct {
	Result
	Request
	o config.Options

	open   frozenFile
	ends   uint64 // last index of the previous part; 0: none, or it is damaged
	broken bool   // damage has interrupted the sequence of the entries
	// Damage before the first entry that is not deleted. The next valid line shows whether that entry is lost.
	unclear []*logstore.CorruptionError
}

// Read surveys a directory. It takes no lock and changes nothing.
//
// A node may change the log meanwhile. The survey ignores entries that are appended. If entries are
// deleted, it may fail with ErrMoved or report false damage; see settled.
func Read(o config.Options, dir string, r Request) (*Result, error) {
	w := &walker{Result: Result{Dir: dir}, Request: r, o: o}
	w.Types, w.Commands = make(map[string]int), make(map[string]int)
	defer w.closeOpen()
	for _, step := range []func() error{w.begin, w.walkParts, w.checkEnd, w.checkExpected, w.checkState} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	return &w.Result, nil
}

// settleAttempts is how often a damaged log is read.
const settleAttempts = 3

// Settled repeats a survey until it finds no damage, or the same damage twice. A running node can cause
// false damage, but that differs from one survey to the next.
func Settled(read func() (*Result, error)) (s *Result, err error) {
	for range settleAttempts {
		before := s
		if s, err = read(); errors.Is(err, ErrMoved) {
			continue
		}
		if err != nil || s.Damage.Count == 0 || before != nil && s.SameDamage(before) {
			break
		}
	}
	return s, err
}

// SameDamage reports whether two surveys have found the same damage.
func (s *Result) SameDamage(other *Result) bool {
	a, b := s.Damage, other.Damage
	return a.Count == b.Count && (a.Count == 0 || a.List[0].Error() == b.List[0].Error())
}

// LogPath returns the path of the open part.
func (s *Result) LogPath() string { return filepath.Join(s.Dir, logfile.OpenName) }

// First returns the first index that is not deleted; 0: unknown.
func (s *Result) First() uint64 {
	if s.Loaded.St == nil {
		return 0
	}
	return s.Loaded.St.First
}

// Cut returns the last index that an unfinished deletion keeps. cutting is false if
// there is no such deletion.
func (s *Result) Cut() (after uint64, cutting bool) {
	if s.Loaded.St == nil || s.Loaded.St.Cut == nil {
		return 0, false
	}
	return *s.Loaded.St.Cut, true
}

// Sizes returns the total sizes of all parts.
func (s *Result) Sizes() (sealed int, bytes int64, lines int, room int64) {
	for _, p := range s.Parts {
		if p.Sealed {
			sealed++
		}
		bytes, lines, room = bytes+p.Bytes(), lines+p.Lines, room+p.Room
	}
	return sealed, bytes, lines, room
}

// ErrStopped ends the scan when the caller stops the iteration.
var ErrStopped = errors.New("stopped")
