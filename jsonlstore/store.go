package jsonlstore

import (
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/config"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/winfs"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// The files of a state directory.
const (
	LogFile   = logfile.OpenName // raft_log.jsonl
	StateFile = statefile.Name   // raft_state.json
	LockFile  = "raft.lock"
)

// dirPerm is the permission of new directories.
const dirPerm = 0o700

// DefaultMaxEntryBytes is the default of WithMaxEntrySize, and its maximum. It
// ensures that the length of a line fits in 32 bits.
const DefaultMaxEntryBytes = 1 << 30

// keepBufferBytes is the maximum size of a write buffer that is kept for reuse.
const keepBufferBytes = 1 << 20

// Store is a log on disk. See logstore.Store for the contract of its methods. It is
// safe for concurrent use. Writes wait for each other; reads never wait. Use Open,
// and Close it after use.
type Store struct {
	dir     string
	fs      vfs.FS
	logger  hclog.Logger
	rules   codec.Rules
	room    int // spaces to preallocate, in bytes
	metrics metricKeys
	cache   *partCache // sealed parts, for readers

	partBytes int64              // length at which the open part is sealed
	snapshots raft.SnapshotStore // nil: unknown

	snap   atomic.Pointer[snapshot]        // the log, for readers
	stable atomic.Pointer[statefile.State] // the stable values, for readers
	staged atomic.Uint64                   // by StageCommitIndex
	flight inFlight
	closed atomic.Bool

	freeing sync.WaitGroup // closes of deleted files in progress
	held    atomic.Int64   // number of them

	turn       sync.Mutex // held while a write waits for mu, so that a busy writer cannot overtake it
	mu         sync.Mutex // held during writes
	lock       vfs.Lock
	size       int64                // length of the open part with the spaces after the last entry
	lastRoom   int                  // spaces that were last preallocated; 0 after a deletion
	marks      []logfile.CommitMark // commit indexes in the open part, in order
	maxTerm    uint64               // upper bound of the terms in the open part
	sealAt     int64                // seal the open part at this length
	cut        *pendingCut          // unfinished deletion at the end; nil: none
	copy       *openCopy            // raft_log.jsonl.tmp, if a deletion is copying entries to it; nil: none
	stale      []*sealedPart        // parts to remove
	secondName string               // of the open part, left by a failed seal; "": none
	buf        []byte               // reused by encodeBatch
	stateFiles stateFiles
	live       liveFiles
	ahead      roomAhead
	failed     error // set by latch and halt; wraps logstore.ErrFailed
	closeOnce  sync.Once
	closeErr   error
}

var _ logstore.VoteStore = (*Store)(nil)

// Option configures a store; see the With functions.
type Option func(*options)

type options config.Options

// WithLogger sets the logger for messages to operators, such as the removal of an
// interrupted write. By default, only the warning about a new store beside another
// store's log is logged, to hclog.Default.
func WithLogger(l hclog.Logger) Option { return func(o *options) { o.Logger = l } }

// WithMaxEntrySize sets the maximum total size of Data and Extensions of an entry,
// in bytes. StoreLogs rejects larger entries with an error that wraps
// logstore.ErrTooLarge. 0 means DefaultMaxEntryBytes, which is also the maximum.
//
// Set the same limit on all nodes, and never lower it. The leader would resend a
// rejected entry forever, and a log with an entry above the limit does not open.
func WithMaxEntrySize(bytes int) Option { return func(o *options) { o.Rules.MaxEntry = bytes } }

// WithForeignCommands allows the store to read logs written by the AionDB crate.
// Their lines have no checksum, so a flipped bit is detected only if it makes the
// command invalid. normalize gets the JSON value of "command", which it must not
// keep or change. It returns the payload of the entry, or an error if the value is
// not a command of the program. Without this option, and after an error, a line
// without a checksum counts as damaged.
func WithForeignCommands(normalize func(command []byte) (payload []byte, err error)) Option {
	return func(o *options) { o.Rules.Foreign = normalize }
}

func collect(opts []Option) (config.Options, error) {
	o := config.Options{Rules: codec.Rules{MaxEntry: DefaultMaxEntryBytes}, FS: vfs.OS{},
		Room: logfile.RoomBytes, PartBytes: partBytes, LoadedParts: maxLoadedParts}
	if runtime.GOOS == "windows" {
		o.FS = winfs.New(o.FS, winfs.Timeout)
	}
	for _, opt := range opts {
		opt((*options)(&o))
	}
	if o.Logger == nil {
		o.Logger = unsetLogger{hclog.NewNullLogger()}
	}
	if o.Rules.MaxEntry == 0 {
		o.Rules.MaxEntry = DefaultMaxEntryBytes
	}
	if o.Rules.MaxEntry < 0 || o.Rules.MaxEntry > DefaultMaxEntryBytes {
		return o, fmt.Errorf("maximum entry size %d: want 1 to %d bytes", o.Rules.MaxEntry, DefaultMaxEntryBytes)
	}
	return o, nil
}

// collectFor is collect for a reader of dir. With an empty name, it would find the files of the working directory,
// but not their list, and take the log for lost.
func collectFor(dir string, opts []Option) (config.Options, error) {
	if dir == "" {
		return config.Options{}, errors.New(`the name of the state directory is empty: use "." for the working directory`)
	}
	return collect(opts)
}

func (s *Store) logPath() string   { return filepath.Join(s.dir, LogFile) }
func (s *Store) statePath() string { return filepath.Join(s.dir, StateFile) }
func (s *Store) twinPath() string  { return s.statePath() + fileutil.TempSuffix }

// Close closes the store after a write in progress has ended. Further calls return
// the same result.
func (s *Store) Close() error {
	s.closeOnce.Do(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.closed.Store(true)
		fault := s.unwatchFiles()
		if fault == nil { // otherwise the names may be those of another store
			s.endState()
			_ = s.dropSecondName() // the next Open removes it
		}
		s.closeStateFiles()
		s.dropCopy(s.copy)
		s.cache.close()
		s.freeing.Wait()
		if err := errors.Join(fault, s.snap.Load().file.Close(), s.lock.Unlock()); err != nil {
			s.closeErr = fmt.Errorf("closing the log store in %s: %w", s.dir, err)
		}
	})
	return s.closeErr
}

// beginWrite locks the store for a write. Call endWrite unless it returns an error.
func (s *Store) beginWrite() error {
	s.turn.Lock()
	s.mu.Lock()
	s.turn.Unlock()
	err := s.failed
	if s.closed.Load() {
		err = logstore.ErrClosed
	}
	if err != nil {
		s.mu.Unlock()
		return err
	}
	s.flight.begin()
	return nil
}

func (s *Store) endWrite() {
	s.noteEnding()
	s.flight.end()
	s.mu.Unlock()
}

// latch makes all further writes fail, because the content of the disk is unknown.
// A retry of the sync would prove nothing: the kernel may have dropped the pages
// that it failed to write, and then reports success.
func (s *Store) latch(cause error) error { return s.reject(&logstore.FailedError{Cause: cause}, cause) }

// halt is latch for a cause other than a failed sync.
func (s *Store) halt(cause error) error { return s.reject(haltedError{cause}, cause) }

// haltedError wraps a *logstore.FailedError, without its words about a sync.
type haltedError struct{ cause error }

func (e haltedError) Error() string {
	return "the log store rejects writes until it is closed and opened again: " + e.cause.Error()
}

func (e haltedError) Unwrap() error { return &logstore.FailedError{Cause: e.cause} }

func (s *Store) reject(failed, cause error) error {
	s.failed = failed
	s.logger.Error("log store rejects writes until it is reopened", "dir", s.dir, "error", cause)
	return s.failed
}

// WriteInFlight implements logstore.Store.
func (s *Store) WriteInFlight() time.Time { return s.flight.since() }

// inFlight records the start of the write in progress.
type inFlight struct {
	epoch time.Time    // when the store was opened, with a monotonic clock reading
	start atomic.Int64 // nanoseconds since epoch, plus one; 0: no write in progress
}

func (f *inFlight) begin() { f.start.Store(int64(time.Since(f.epoch)) + 1) }

func (f *inFlight) end() { f.start.Store(0) }

func (f *inFlight) since() time.Time {
	if n := f.start.Load(); n != 0 {
		return f.epoch.Add(time.Duration(n - 1))
	}
	return time.Time{}
}
