// Package tail follows a log that a running node changes.
package tail

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/config"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/survey"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// The kinds of events.
const (
	EntryEvent = iota
	DamageEvent
	CutEvent
	FrontCutEvent
)

// Event has the fields of jsonlstore.TailEvent.
type Event struct {
	Kind        uint8
	Entry       *raft.Log
	Damage      *logstore.CorruptionError
	First, Last uint64
}

// ErrGone is wrapped if the directory was removed.
var ErrGone = errors.New("the state directory was removed")

// Marks is the number of entries that a follower remembers. If more are deleted
// at the end, it reads the whole log again.
const Marks = 1024

// tailRound and tailRoundBytes limit how much is read before events are yielded.
const (
	tailRound      = 256
	tailRoundBytes = 4 << 20
)

// tailAttempts is how often a part that a node is changing is read again before the
// next tick.
const tailAttempts = 3

// tailPending is the maximum number of bytes after the last entry that are compared
// with those at the last check.
const tailPending = 1 << 20

// Follower reads the log up to its end and, at each check, detects what has changed
// since.
//
// As long as the line of the last entry is in its place, everything before it is
// unchanged. A node that deletes entries at the end and writes new ones puts
// another line there; one that deletes entries at the front moves the line.
type Follower struct {
	o     config.Options
	dir   string
	path  string // path of the current part
	show  int
	waits bool // waiting for a log that does not exist yet
	tell  func(Event) error

	placed bool                                // the start position was found
	first  uint64                              // first index of the log; 0: empty
	last   uint64                              // index of the last entry read; 0: none
	end    int64                               // offset to continue from in the current part
	sealed bool                                // the current part is sealed
	fresh  bool                                // the current part is the open one, and last is in the part before it
	resync bool                                // after damage: any higher index may follow
	marks  []mark                              // marks of the last entries, in order
	damage map[int64]*logstore.CorruptionError // known damage after end, by offset

	size  int64 // length of the file at the last check
	stuck stuck // bytes at end that are not an entry
}

// New returns a follower that starts with the last show entries, and passes its events to tell.
func New(o config.Options, dir string, show int, waits bool, tell func(Event) error) *Follower {
	return &Follower{o: o, dir: dir, path: filepath.Join(dir, logfile.OpenName), show: max(show, 0), waits: waits,
		tell: tell}
}

// stuck describes bytes that are not an entry: a write in progress, an interrupted
// one, or damage.
type stuck struct {
	size    int64
	sum     uint32
	scanned bool // the whole log was read, and this is not damage
}

// Look yields what has changed since the last check.
func (f *Follower) Look() error {
	for range tailAttempts {
		moved, err := f.lookOnce()
		if errors.Is(err, survey.ErrMoved) && f.waits {
			return nil // try again at the next tick
		}
		if err != nil || !moved {
			return err
		}
	}
	return nil // try again at the next tick
}

// lookOnce checks the current raft_log.jsonl. Sealing and deletions replace the
// file of that name.
func (f *Follower) lookOnce() (moved bool, err error) {
	path := filepath.Join(f.dir, logfile.OpenName)
	file, err := f.o.FS.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		if _, statErr := f.o.FS.Stat(f.dir); f.placed && errors.Is(statErr, fs.ErrNotExist) {
			return false, fmt.Errorf("%s: %w", f.dir, ErrGone)
		} else if statErr == nil && f.waits {
			return false, nil
		}
	}
	if err != nil {
		return false, fmt.Errorf("opening %s: %w", path, err)
	}
	defer file.Close() // read only
	return f.lookAt(file)
}

// lookAt checks the open part. moved is true if it changed meanwhile.
func (f *Follower) lookAt(file vfs.File) (moved bool, err error) {
	if !f.placed {
		if err := f.place(); err != nil {
			return false, err
		}
	}
	if err := f.seeFront(); err != nil {
		return false, err
	}
	if err := f.catchUp(file); err != nil {
		return false, err
	}
	size, err := file.Size()
	if err != nil {
		return false, fmt.Errorf("reading %s: %w", f.path, err)
	}
	grown := size != f.size
	f.size = size
	if n := len(f.marks); n > 0 && !f.fresh && !stands(file, f.marks[n-1]) {
		if err := f.goBack(file); err != nil {
			return false, err
		}
		if f.path != filepath.Join(f.dir, logfile.OpenName) || len(f.marks) == 0 {
			return true, nil // continue in a sealed part
		}
	} else if n == 0 && size < f.end {
		f.end, f.damage, f.stuck = 0, nil, stuck{}
	} else if quiet, err := f.quiet(file, grown); err != nil || quiet {
		return false, err
	}
	if size < f.end {
		return true, nil // truncated meanwhile
	}
	return f.readOn(file)
}

// seeFront yields a FrontCutEvent if, according to the state file, entries that were
// read are now deleted at the front.
func (f *Follower) seeFront() error {
	l, err := statefile.Load(f.o.FS, filepath.Join(f.dir, statefile.Name))
	if err != nil || l.St == nil || f.first == 0 || l.St.First <= f.first || l.St.First > f.last {
		return nil //nolint:nilerr // being written, or damaged, which Verify reports
	}
	f.first = l.St.First
	return f.tell(Event{Kind: FrontCutEvent, First: f.first})
}

// quiet reports whether nothing new follows the last entry read.
func (f *Follower) quiet(file vfs.File, grown bool) (bool, error) {
	if f.stuck != (stuck{}) {
		now, err := f.pending(file)
		return err == nil && f.stuck.scanned && now == f.stuck, err
	}
	if grown {
		return false, nil
	}
	var probe [vfs.SectorSize]byte
	n, err := file.ReadAt(probe[:], f.end)
	if err != nil && !errors.Is(err, io.EOF) {
		return false, fmt.Errorf("reading %s: %w", f.path, err)
	}
	return len(trimTail(probe[:n])) == 0, nil
}

// pending describes the bytes after the last entry read.
func (f *Follower) pending(file vfs.File) (stuck, error) {
	now := stuck{size: f.size, scanned: f.stuck.scanned}
	buf := make([]byte, max(0, min(tailPending, f.size-f.end)))
	n, err := file.ReadAt(buf, f.end)
	if err != nil && !errors.Is(err, io.EOF) {
		return now, fmt.Errorf("reading %s: %w", f.path, err)
	}
	now.sum = crc32.Checksum(buf[:n], codec.Castagnoli)
	return now, nil
}
