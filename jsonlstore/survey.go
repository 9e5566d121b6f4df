package jsonlstore

import (
	"errors"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// errMoved is wrapped if a node changed the log during a survey, so that the result is unknown.
var errMoved = errors.New("the log changed while it was read")

// walkAttempts is how often a survey is started if the log keeps changing.
const walkAttempts = 20

// readDepth selects how much a survey reads. Each depth includes the previous one.
type readDepth int

// The depths of a survey.
const (
	// readHeads reads the open part, and a sealed part only if the head of its index file does not fit it.
	// The first damage outside an index file ends the survey as its error.
	readHeads    readDepth = iota
	readLines              // checks every line and every index file, and continues after damage
	readPayloads           // decodes and counts the entries
	readCommands           // counts them by type and command
)

// request describes a survey. The functions may be nil; an error from one ends the survey.
type request struct {
	depth readDepth
	// hold opens the current and the future open part for a caller that has locked the directory. The
	// caller closes these files.
	hold func(path string) (vfs.File, error)
	// visit gets every entry of the log in order. It may keep entry, which is nil below readPayloads.
	visit func(path string, line rawLine, index uint64, entry *raft.Log) error
	// found gets every damaged place in the parts and their index files.
	found func(*logstore.CorruptionError) error
}

// dirSurvey describes a state directory at one point in time.
type dirSurvey struct {
	dir string
	listing
	layout
	findings
	tally

	loaded   loadedState
	expected []byte       // text of expectedFile; nil: there is none
	parts    []walkedPart // the parts of the log
	last     uint64       // index of the last valid entry before an interrupted write; 0: none
	torn     *tornWrite   // interrupted write in the open part
}

// walker is a survey in progress.
type walker struct {
	dirSurvey
	request
	o options

	open   frozenFile
	ends   uint64 // last index of the previous part; 0: none, or it is damaged
	broken bool   // damage has interrupted the sequence of the entries
	// Damage before the first entry that is not deleted. The next valid line shows whether that entry is lost.
	unclear []*logstore.CorruptionError
}

// readDir surveys a directory. It takes no lock and changes nothing.
//
// A node may change the log meanwhile. The survey ignores entries that are appended. If entries are
// deleted, it may fail with errMoved or report false damage; see settled.
func readDir(o options, dir string, r request) (*dirSurvey, error) {
	w := &walker{dirSurvey: dirSurvey{dir: dir}, request: r, o: o}
	w.types, w.commands = make(map[string]int), make(map[string]int)
	defer w.closeOpen()
	for _, step := range []func() error{w.begin, w.walkParts, w.checkEnd, w.checkExpected, w.checkState} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	return &w.dirSurvey, nil
}

// settleAttempts is how often a damaged log is read.
const settleAttempts = 3

// settled repeats a survey until it finds no damage, or the same damage twice. A running node can cause
// false damage, but that differs from one survey to the next.
func settled(read func() (*dirSurvey, error)) (s *dirSurvey, err error) {
	for range settleAttempts {
		before := s
		if s, err = read(); errors.Is(err, errMoved) {
			continue
		}
		if err != nil || s.damage.count == 0 || before != nil && s.sameDamage(before) {
			break
		}
	}
	return s, err
}

// sameDamage reports whether two surveys have found the same damage.
func (s *dirSurvey) sameDamage(other *dirSurvey) bool {
	a, b := s.damage, other.damage
	return a.count == b.count && (a.count == 0 || a.list[0].Error() == b.list[0].Error())
}

// logPath returns the path of the open part.
func (s *dirSurvey) logPath() string { return filepath.Join(s.dir, LogFile) }

// first returns the first index that is not deleted; 0: unknown.
func (s *dirSurvey) first() uint64 {
	if s.loaded.st == nil {
		return 0
	}
	return s.loaded.st.first
}

// cut returns the last index that an unfinished deletion keeps. cutting is false if
// there is no such deletion.
func (s *dirSurvey) cut() (after uint64, cutting bool) {
	if s.loaded.st == nil || s.loaded.st.cut == nil {
		return 0, false
	}
	return *s.loaded.st.cut, true
}

// sizes returns the total sizes of all parts.
func (s *dirSurvey) sizes() (sealed int, bytes int64, lines int, room int64) {
	for _, p := range s.parts {
		if p.sealed {
			sealed++
		}
		bytes, lines, room = bytes+p.bytes(), lines+p.lines, room+p.room
	}
	return sealed, bytes, lines, room
}

// errStopped ends the scan when the caller stops the iteration.
var errStopped = errors.New("stopped")
