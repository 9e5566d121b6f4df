package replog

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Defaults and limits of Config.
const (
	DefaultKeepAlive    = pace.Tick
	DefaultCompactBytes = 64 << 20
)

var (
	_ failover.Database     = (*DB)(nil)
	_ failover.WriteStopper = (*DB)(nil)
	_ failover.WriteWatcher = (*DB)(nil)
	_ failover.Identifier   = (*DB)(nil)
	_ failover.Discarder    = (*DB)(nil)
)

// Config is what Open needs. Zero values mean the defaults named.
type Config struct {
	// Dir holds the log, a state directory of jsonlstore; created if missing.
	Dir string
	// Machine gets the committed records.
	Machine Machine
	// NodeID identifies this node.
	NodeID protocol.NodeID
	// Listener accepts replicas. Once Open has succeeded, the DB owns it and closes it.
	// nil: no replica can follow this node.
	Listener net.Listener
	// Dial connects to a primary's address; nil means plain TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Logger may be nil.
	Logger hclog.Logger
	// Clock returns the elapsed time, including time during which the machine was
	// suspended. It must be the clock of the guards that Promote gets. nil means the
	// monotonic clock of the process.
	Clock func() time.Duration
	// KeepAlive is the time between two messages on an idle connection. It is also the
	// longest time until a replica learns that a record is committed. Default 50 ms.
	KeepAlive time.Duration
	// PeerTimeout closes a connection on which nothing was transferred for that long.
	// Default 1 s. It grows with the round trips of UseRoundTrips.
	PeerTimeout time.Duration
	// CompactBytes is the least growth of the log between two compactions. Default 64 MiB.
	CompactBytes int64
	// SendEarly lets replicas flush a record while the primary does. A failed write then ends the primacy,
	// because a replica may have that LSN. Default: only flushed records are sent, and a write may be tried again.
	SendEarly bool
	// Alerted is called when a replica has called Alert. It must not block, and may be nil.
	Alerted func()
	// Storage replaces the files in Dir; nil means real files.
	Storage Storage

	disk *disk // only for tests
}

// Validate reports all problems of c at once.
func (c Config) Validate() error {
	var errs []error
	fault := func(bad bool, format string, args ...any) {
		if bad {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	fault(c.Dir == "", "Dir is empty: name a directory for the log")
	fault(c.Machine == nil, "Machine is nil")
	fault(c.NodeID == protocol.NoNode, "NodeID is 0: IDs count from 1")
	fault(c.KeepAlive < 0 || c.PeerTimeout < 0 || c.CompactBytes < 0,
		"KeepAlive, PeerTimeout and CompactBytes must not be negative")
	keepAlive, peerTimeout := orDefault(c.KeepAlive, DefaultKeepAlive), orDefault(c.PeerTimeout, pace.Near.Answer())
	fault(peerTimeout < 2*keepAlive, "PeerTimeout %v is less than twice KeepAlive %v: an idle connection would not last",
		peerTimeout, keepAlive)
	return errors.Join(errs...)
}

func orDefault[T comparable](v, def T) T {
	var zero T
	if v == zero {
		return def
	}
	return v
}

// DB is the database of one node. It is safe for concurrent use. After Open it is a
// replica that follows no primary. Fence, Promote and Demote change that.
type DB struct {
	cfg Config
	log hclog.Logger
	wal *wal

	trips atomic.Pointer[pace.Trips] // nil: all nodes are near

	// append is held while the log is written, flushed or cut, and by Fence for a
	// moment. A writer checks under this lock that it may write. It is locked before
	// mu. Neither may be held while a message is logged, because that can be slow.
	append ctxLock

	flushed   signal // wakes the senders when more is flushed or committed
	committed signal // wakes the applier when more is committed

	applying   sync.Mutex // held while the state of the Machine changes; locked after append and before mu
	compaction compaction
	copying    atomic.Pointer[failover.CopyProgress] // nil unless this replica receives a copy

	stuck  atomic.Pointer[time.Time] // since when the Machine has had no space; nil: it has
	broken atomic.Pointer[time.Time] // when the DB failed; nil: it works
	noRoom atomic.Pointer[time.Time] // since when this primary's writes have failed; set under mu; nil: they have not
	// writeErr is the last cause of noRoom or stuck. It is set before them.
	writeErr atomic.Pointer[error]

	mu       sync.Mutex
	closed   bool
	failed   error
	fence    protocol.Epoch
	demotion failover.Demotion // the last one; the zero value while primary
	follower *follower         // nil unless following
	primacy  *primacy          // nil unless primary
	commit   protocol.LSN      // the highest LSN known to be committed; never above the flushed ones
	applied  protocol.LSN
	fresh    freshness
	blocked  error // why this replica does not follow the primary, or why an earlier attempt failed

	identity    string // changed under append too
	uncompacted error  // why the last compaction failed

	conns   map[net.Conn]struct{} // accepted ones
	ctx     context.Context       // ends with Close
	cancel  context.CancelCauseFunc
	wg      sync.WaitGroup
	closing sync.Once
	closeOK chan struct{}
	closeRC error
}

// Open opens the log in cfg.Dir and starts listening. The error wraps
// logstore.ErrCorrupt for a damaged log and logstore.ErrInUse for a directory
// that another process has open.
func Open(cfg Config) (*DB, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg.KeepAlive = orDefault(cfg.KeepAlive, DefaultKeepAlive)
	cfg.PeerTimeout = orDefault(cfg.PeerTimeout, pace.Near.Answer())
	cfg.CompactBytes = orDefault(cfg.CompactBytes, DefaultCompactBytes)
	if cfg.Logger == nil {
		cfg.Logger = hclog.NewNullLogger()
	}
	if cfg.Dial == nil {
		cfg.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}
	}
	if cfg.Clock == nil {
		start := time.Now()
		cfg.Clock = func() time.Duration { return time.Since(start) }
	}
	if cfg.disk == nil {
		cfg.disk = diskOf(cfg.Storage)
	}
	db := &DB{
		cfg:     cfg,
		log:     cfg.Logger,
		wal:     &wal{dir: cfg.Dir, disk: *cfg.disk},
		append:  newCtxLock(),
		conns:   make(map[net.Conn]struct{}),
		closeOK: make(chan struct{}),
	}
	db.compaction.due = make(chan struct{}, 1)
	if err := db.load(); err != nil {
		return nil, err
	}
	db.ctx, db.cancel = context.WithCancelCause(context.Background())
	db.wg.Go(db.applyCommitted)
	db.wg.Go(db.compactWhenDue)
	if cfg.Listener != nil {
		db.wg.Go(db.listen)
	}
	return db, nil
}

// load opens the files. Nothing else writes, applies or saves meanwhile.
func (db *DB) load() (err error) {
	if err := db.wal.open(db.log); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, db.wal.close())
		}
	}()
	identity, err := db.cfg.readIdentity()
	if err != nil {
		return err
	}
	saved, err := db.cfg.Machine.Load(db.wal.get)
	if err != nil {
		return err
	}
	if err := db.startAt(saved); err != nil {
		return err
	}
	db.mu.Lock()
	defer db.mu.Unlock()
	db.identity = identity
	return nil
}

// startAt continues from a state that the Machine has loaded or installed.
func (db *DB) startAt(saved protocol.Lineage) error {
	covered, err := db.wal.load(saved)
	if err != nil {
		return fmt.Errorf("read the log in %s: %w", db.cfg.Dir, err)
	}
	commit, err := db.wal.commitLSN()
	if err != nil {
		return err
	}
	applied := Last(saved).LSN
	db.compaction.saves = []save{{applied, covered}}
	db.compaction.unsaved.Store(0)
	db.compaction.limit.Store(db.cfg.CompactBytes)
	db.mu.Lock()
	defer db.mu.Unlock()
	db.commit, db.applied, db.fresh = max(commit, applied), applied, freshness{}
	db.committed.broadcast()
	return nil
}

// Close stops everything and returns when no goroutine of the DB is left and its files
// are closed. Writes in flight end with an unknown outcome. Further calls return the same
// error.
func (db *DB) Close() error {
	db.closing.Do(func() {
		db.mu.Lock()
		db.closed = true
		db.endPrimacy(ErrClosed)
		db.stopFollowing()
		for conn := range db.conns {
			hangUp(conn)
		}
		db.mu.Unlock()
		db.cancel(ErrClosed)
		var err error
		if db.cfg.Listener != nil {
			if err = db.cfg.Listener.Close(); errors.Is(err, net.ErrClosed) {
				err = nil
			}
		}
		db.wg.Wait()
		db.closeRC = errors.Join(err, db.wal.close())
		close(db.closeOK)
	})
	<-db.closeOK
	return db.closeRC
}

// usable returns an error if the DB is closed or has failed. The caller holds mu.
func (db *DB) usable() error {
	if db.closed {
		return ErrClosed
	}
	return db.failed
}

// fail stops the DB for good. After that it is neither primary nor replica.
func (db *DB) fail(err error) {
	db.mu.Lock()
	first := db.failed == nil && !db.closed
	if first {
		now := time.Now()
		db.broken.Store(&now)
		db.failed = err
		db.endPrimacy(err)
		db.stopFollowing()
	}
	db.mu.Unlock()
	if first {
		db.log.Error("the database has stopped", "error", err)
	}
}

// WriteInFlight implements failover.WriteWatcher. It returns when the write began that
// is waiting for the disk. A write takes milliseconds, because batches are small.
//
// A primary whose disk is full, and a DB that has failed, report the time of the first
// failure. They must be replaced, just like a primary whose disk hangs.
func (db *DB) WriteInFlight() time.Time {
	for _, since := range []*time.Time{db.broken.Load(), db.noRoom.Load(), db.stuck.Load()} {
		if since != nil {
			return *since
		}
	}
	return db.wal.writeInFlight()
}

// writeLog appends records, and stops the DB if the log has failed. The caller holds the
// append lock.
func (db *DB) writeLog(records []Record) error {
	err := db.wal.append(records)
	if errors.Is(err, ErrFailed) {
		db.fail(err)
	}
	return err
}
