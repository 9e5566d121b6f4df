package mirror

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/pace"
)

const (
	// feedName is the pipe, in the data directory, to which all placeholders point.
	feedName = "feed"
	// placeholders is how many portions a server can get. Each unused one costs a promotion about 30 µs.
	placeholders = 512
	// reserve is how many of them are kept for the promotion, and for the time in which the next server loads.
	reserve = 64
	// A portion is due when it has a part of the database's size, and at least minPortionBytes.
	portionShare    = 256
	minPortionBytes = 16 << 10
	// It is also due at an age, because only a server can tell whether it replays a record: minPortionAge, or a part
	// of the time in which the server has loaded. So its replacements take a hundredth of the time at most.
	minPortionAge   = time.Second
	portionAgeShare = 4
	// minWornBytes is the least log for which a server is replaced.
	minWornBytes = 8 << 20
	// pipeTimeout limits the time in which a server reads a MiB from the pipe.
	pipeTimeout = pace.PatienceShort * 3 / 2
)

// Feed keeps a server in its recovery, and gives it the rows of new rounds. It is not safe for concurrent use.
//
// A server lists its segments once, and reads each to its end before it applies it and opens the next. So the segments
// after the present rows are placeholders: symbolic links to a named pipe, which is replaced for each portion. The
// last segment is a pipe of its own. While the server waits there, Finish makes the directory what the server expects
// next: it lists the segments again to open its log, and then reads the catalog.
type Feed struct {
	*staging
	first   uint64   // number of the first placeholder
	used    int      // placeholders
	pipe    *os.File // not nil while the server waits for a portion
	portion []byte
	index   bool // the portion creates an index, which takes long for a few bytes
	loaded  bool

	created, filled time.Time     // the Feed, and the first record of the portion
	maxAge          time.Duration // of a portion

	replayed  int64 // bytes of log that the server has got
	shortened bool  // a checkpoint has replaced its snapshot
}

// NewFeed makes dir the data directory for a standby server. The mirror must not be empty.
func (m *Mirror) NewFeed(dir string) (*Feed, error) {
	s, err := m.stage(directory(dir), nil)
	if err != nil {
		return nil, err
	}
	f := &Feed{staging: s, first: s.rows.number + 1, replayed: bytesOf(s.began.Logs[format.Rows]),
		created: time.Now()}
	err = errors.Join(f.replacePipe(f.dir.path(feedName)), f.replacePipe(f.segment(placeholders)))
	for i := 0; i < placeholders && err == nil; i++ {
		err = os.Symlink(filepath.Join("..", feedName), f.segment(i))
	}
	return f, err
}

// segment returns the path of a placeholder, or of the pipe after them.
func (f *Feed) segment(i int) string {
	return f.dir.path(format.Rows.Segment(f.first + uint64(i))) //nolint:gosec // not negative
}

// replace gives a path a new file at once.
func (f *Feed) replace(path string, create func(path string) error) error {
	next := f.dir.path(feedName + ".next")
	if err := create(next); err != nil {
		return fmt.Errorf("create %s: %w", next, err)
	}
	return os.Rename(next, path)
}

func (f *Feed) replacePipe(path string) error {
	return f.replace(path, func(next string) error { return syscall.Mkfifo(next, 0o600) })
}

func (f *Feed) replaceFile(path string, content []byte) error {
	return f.replace(path, func(next string) error { return os.WriteFile(next, content, 0o600) })
}

// Close lets go of the pipe. End the server first.
func (f *Feed) Close() { f.pipe.Close() }

// Login returns the role that the server must have.
func (f *Feed) Login() Login { return f.began.Login }

// Loaded reports whether the server has applied the rows that it began with.
func (f *Feed) Loaded() bool { return f.loaded }

// Waiting reports whether the server has applied all that it got, and little is left for a promotion.
func (f *Feed) Waiting() bool { return f.pipe != nil && !f.due() }

// Worn reports whether a new server should take over: few placeholders are left, or a snapshot has replaced much of
// the log. A server keeps all that it has replayed in memory until its recovery ends.
func (f *Feed) Worn() bool {
	return f.shortened && f.replayed >= max(minWornBytes, f.began.Snapshot.Size) || f.used >= placeholders-2*reserve
}

func (f *Feed) due() bool {
	size := f.began.Snapshot.Size + f.replayed
	return f.index || f.loaded && len(f.portion) > 0 && time.Since(f.filled) > f.maxAge ||
		int64(len(f.portion)) >= min(max(minPortionBytes, size/portionShare), format.SegmentBytes)
}

// Step reads the new rounds, and gives them to the server if that is due and the server waits.
func (f *Feed) Step() error {
	if _, err := f.pull(); err != nil {
		return err
	}
	if err := f.look(f.dir.path(feedName)); err != nil || f.pipe == nil || !f.due() {
		return err
	}
	if f.used >= placeholders-reserve {
		return fmt.Errorf("%w: its placeholders are used up", ErrOutdated)
	}
	return f.give(f.replacePipe)
}

// pull adds new rows to the portion until it is full, and new records to the catalog. It reports whether it has all.
func (f *Feed) pull() (all bool, err error) {
	if len(f.portion) >= format.SegmentBytes {
		return false, nil
	}
	var views [format.Logs]*view
	defer func() {
		for _, v := range views {
			if v != nil {
				v.Close()
			}
		}
	}()
	if err := f.openNew(&views); err != nil {
		return false, err
	}
	if err := f.catalog.read(views[format.Catalog], &f.at[format.Catalog]); err != nil {
		return false, err
	}
	err = views[format.Rows].read(&f.at[format.Rows], func(p format.Payload) error {
		if len(f.note(p)) > 0 {
			return fmt.Errorf("%w: a primary of an earlier release has altered a table", ErrOutdated)
		}
		if bytes.Equal(p, renewalMark) {
			return fmt.Errorf("%w: the primary has made a new mirror", ErrOutdated)
		}
		if len(f.portion) == 0 {
			f.filled = time.Now()
		}
		f.index = f.index || p.Kind() == format.CreateIndex
		if f.portion = f.rows.chain.Encode(f.portion, f.rows.mode, p); len(f.portion) >= format.SegmentBytes {
			return errEnough
		}
		return nil
	})
	if errors.Is(err, errEnough) {
		return false, nil
	}
	return true, err
}

// openNew opens what the mirror has after the cursors.
func (f *Feed) openNew(views *[format.Logs]*view) (err error) {
	m := f.mirror
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.generation != f.generation {
		return fmt.Errorf("%w: a copy has replaced the mirror", ErrOutdated)
	}
	if rows := m.state.Logs[format.Rows]; len(rows) > 0 && rows[0].Number > max(f.at[format.Rows].number, 1) {
		return fmt.Errorf("%w: a checkpoint has removed rows that it may lack", ErrOutdated)
	}
	if m.state.Login != f.began.Login {
		return fmt.Errorf("%w: the role of the nodes has changed", ErrOutdated)
	}
	f.shortened = m.state.Snapshot != f.began.Snapshot
	for l := format.Rows; l < format.Logs && err == nil; l++ {
		views[l], err = m.view(m.state, l, f.at[l])
	}
	return err
}

// look opens a pipe if the server waits at it.
func (f *Feed) look(path string) (err error) {
	if f.pipe != nil {
		return nil
	}
	if f.pipe, err = os.OpenFile(path, os.O_WRONLY|syscall.O_NONBLOCK, 0); errors.Is(err, syscall.ENXIO) {
		return nil
	}
	if err != nil || f.loaded {
		return err
	}
	f.maxAge = max(minPortionAge, time.Since(f.created)/portionAgeShare)
	f.loaded = true // so the links need not keep the mirror's old files on the disk
	return errors.Join(remove(f.dir.path(format.Snapshot)), f.dir.removeBefore(format.Rows, f.first))
}

// give sends the portion to the waiting server. First it lets replace prepare what the next placeholder leads to.
func (f *Feed) give(replace func(path string) error) error {
	if err := replace(f.dir.path(feedName)); err != nil {
		return err
	}
	f.used, f.replayed = f.used+1, f.replayed+int64(len(f.portion))
	err := f.send(append(format.Header(f.rows.mode), f.portion...))
	f.portion, f.index = nil, false
	return err
}

// send writes a segment to the pipe, and closes it.
func (f *Feed) send(segment []byte) (err error) {
	for chunk := range slices.Chunk(segment, 1<<20) {
		if err == nil {
			_ = f.pipe.SetWriteDeadline(time.Now().Add(pipeTimeout)) // not every system has deadlines for pipes
			_, err = f.pipe.Write(chunk)
		}
	}
	if err != nil {
		return fmt.Errorf("the server does not read its log: %w", err) // a close would end the segment too early
	}
	err, f.pipe = f.pipe.Close(), nil
	return err
}

// CatchUp returns when the server waits, and one portion has the rest of the mirror. It calls pause whenever it must
// wait for the server, and returns its error. After that error, Step may follow.
func (f *Feed) CatchUp(pause func() error) error {
	for {
		all, err := f.pull()
		if err == nil {
			err = f.await(f.dir.path(feedName), pause)
		}
		if err != nil || all {
			return err
		}
		if f.used+1 == placeholders {
			return fmt.Errorf("%w: its placeholders are used up", ErrOutdated)
		}
		if err := f.give(f.replacePipe); err != nil {
			return err
		}
	}
}

// Finish follows CatchUp. It lets the server's recovery end, and returns its Tail. No round may be applied from
// CatchUp until the server has started.
func (f *Feed) Finish(pause func() error) (*Tail, error) {
	empty := format.Header(f.rows.mode)
	if err := f.give(func(path string) error { return f.replaceFile(path, empty) }); err != nil {
		return nil, err
	}
	if err := f.await(f.segment(placeholders), pause); err != nil {
		return nil, err
	}
	f.rows.number, f.rows.size = f.first+placeholders-1, 0
	err := errors.Join(f.dir.removeBefore(format.Rows, f.rows.number+2), remove(f.dir.path(feedName)),
		f.rows.write(format.NewPayload(format.Checkpoint, 0), true)) // from which the server learns its next LSN
	if err != nil {
		return nil, err
	}
	tail, err := f.seal()
	if err != nil {
		return nil, err
	}
	return tail, f.send(empty)
}

func (f *Feed) await(path string, pause func() error) error {
	for {
		if err := f.look(path); err != nil || f.pipe != nil {
			return err
		}
		if err := pause(); err != nil {
			return err
		}
	}
}
