package replog

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The pauses between attempts to reach the primary double from retryFirst to retryMost.
// There is none before the second attempt.
const (
	retryFirst = 10 * time.Millisecond
	retryMost  = 100 * time.Millisecond
)

var (
	errNotFollowing = errors.New("this replica no longer follows that primary")
	errGiveUp       = errors.New("there will be no other attempt")
)

// follower follows one primary in one epoch.
type follower struct {
	db      *DB
	primary protocol.NodeID
	address string
	epoch   protocol.Epoch
	lineage protocol.Lineage
	ctx     context.Context
	cancel  context.CancelCauseFunc

	// Under DB.mu.
	connected bool
	worked    time.Time // when the follower began, or last accepted a batch or a copy
}

func newFollower(db *DB, d failover.Demotion) *follower {
	f := &follower{db: db, primary: d.Primary, address: d.Address, lineage: d.Lineage,
		epoch: d.Lineage[len(d.Lineage)-1].Epoch, worked: time.Now()}
	f.ctx, f.cancel = context.WithCancelCause(db.ctx)
	return f
}

// run follows the primary until the follower is cancelled or finds that it never can.
func (f *follower) run() {
	var wait time.Duration
	for {
		began := time.Now()
		err := f.session()
		if f.ctx.Err() != nil {
			return
		}
		f.note(false, err)
		f.db.log.Debug("stream ended", "primary", f.primary, "epoch", f.epoch, "error", err)
		if errors.Is(err, errGiveUp) {
			f.db.log.Error("not following the primary", "primary", f.primary, "epoch", f.epoch, "error", err)
			return
		}
		if time.Since(began) > f.db.peerTimeout(f.primary) {
			wait = 0 // it worked for a while
		}
		if wait > 0 {
			timer := time.NewTimer(wait)
			select {
			case <-timer.C:
			case <-f.ctx.Done():
				timer.Stop()
				return
			}
		}
		wait = min(max(2*wait, retryFirst), retryMost)
	}
}

// note records the state of the connection for Status.
func (f *follower) note(connected bool, err error) {
	f.db.mu.Lock()
	defer f.db.mu.Unlock()
	if f.db.follower == f {
		f.connected = connected
		f.db.blocked = err
		if errors.Is(err, errCopied) {
			f.worked = time.Now()
		}
	}
}

// failing reports whether db.blocked is more than a short interruption. The caller holds mu.
func (f *follower) failing() bool {
	return f.db.blocked != nil &&
		(errors.Is(f.db.blocked, errGiveUp) || time.Since(f.worked) > f.db.peerTimeout(f.primary))
}

// mayWrite returns nil if this follower is the current one and its epoch is not below the
// fence. The caller holds the append lock, so the answer is valid until it unlocks.
func (f *follower) mayWrite() error {
	f.db.mu.Lock()
	defer f.db.mu.Unlock()
	if err := f.db.usable(); err != nil {
		return err
	}
	if f.db.follower != f {
		return errNotFollowing
	}
	if f.epoch < f.db.fence {
		return &StaleEpochError{Epoch: f.epoch, Floor: f.db.fence}
	}
	return nil
}

// session handles one connection to the primary, and returns why it ended.
func (f *follower) session() error {
	dialing, cancel := context.WithTimeout(f.ctx, f.db.peerTimeout(f.primary))
	defer cancel()
	conn, err := f.db.cfg.Dial(dialing, f.address)
	if err != nil {
		return fmt.Errorf("connect to node %d at %s: %w", f.primary, f.address, err)
	}
	conn = paced(conn)
	defer hangUp(conn)
	if err := isNode(conn, f.primary); err != nil {
		return err
	}
	defer context.AfterFunc(f.ctx, func() { hangUp(conn) })()
	from, position, err := f.cut()
	if err != nil {
		return err
	}
	if from != position {
		f.db.log.Warn("cut off records that the primary's timeline does not have; they were never acknowledged",
			"epoch", f.epoch, "from", from, "to", position)
	}
	s := &replicaStream{follower: f, conn: conn, in: bufio.NewReaderSize(conn, 64<<10)}
	if err := s.greet(position); err != nil {
		return err
	}
	f.note(true, nil)
	for err == nil {
		err = s.next()
	}
	return err
}

// cut durably removes the records that are not on the primary's timeline, and returns the
// positions before and after. It fails if one of them is known to be committed.
func (f *follower) cut() (from, to protocol.Position, err error) {
	db := f.db
	if err := db.append.lock(f.ctx); err != nil {
		return from, to, err
	}
	defer db.append.unlock()
	if err := f.mayWrite(); err != nil {
		return from, to, err
	}
	last, err := db.wal.position()
	if err != nil {
		return last, last, err
	}
	if last.Timeline > f.epoch {
		return last, last, fmt.Errorf("%w: this log ends in epoch %d, the primary is of epoch %d: %w", ErrStaleEpoch,
			last.Timeline, f.epoch, errGiveUp)
	}
	common := f.lineage.CommonPrefix(db.wal.ownLineage())
	db.mu.Lock()
	commit := db.commit
	db.mu.Unlock()
	if common < commit {
		return last, last, fmt.Errorf("%w (%w)", &DivergedError{Epoch: f.epoch, Common: common, Commit: commit}, errGiveUp)
	}
	if common == last.LSN {
		return last, last, nil
	}
	if err := db.wal.truncate(common); err != nil {
		if errors.Is(err, ErrFailed) {
			db.fail(err)
		}
		return last, last, err
	}
	to, err = db.wal.position()
	return last, to, err
}

// replicaStream is the replica's side of a connection.
type replicaStream struct {
	*follower
	conn  net.Conn
	in    *bufio.Reader
	frame []byte // being read
	out   []byte // being sent
}

// greet sends the ID and the position of this node, and returns nil if the primary accepts.
func (s *replicaStream) greet(position protocol.Position) error {
	s.out = appendHello(s.out, hello{node: s.db.cfg.NodeID, epoch: s.epoch, position: position})
	if err := s.send(); err != nil {
		return err
	}
	p, err := s.read(frameWelcome, 9+maxReason)
	if err != nil {
		return err
	}
	w, err := parseWelcome(p)
	if err != nil {
		return err
	}
	if w.status != welcomeOK && w.status != welcomeCopy || w.epoch != s.epoch {
		return fmt.Errorf("node %d at %s, in epoch %d, refuses: %s", s.primary, s.address, w.epoch, w.reason)
	}
	identity, theirs, _ := strings.Cut(w.reason, " ")
	if own := s.db.sample(position.LSN); own != "" && theirs != "" && own != theirs {
		return fmt.Errorf("%w than node %d: the records up to %v differ (%w)", errForeign, s.primary, position, errGiveUp)
	}
	if err := s.shareIdentity(identity); err != nil || w.status == welcomeOK {
		return err
	}
	return s.receiveCopy()
}

func (s *replicaStream) read(kind byte, limit int) ([]byte, error) {
	if err := s.conn.SetReadDeadline(time.Now().Add(s.db.peerTimeout(s.primary))); err != nil {
		return nil, err
	}
	return readFrame(s.in, kind, limit, &s.frame)
}

func (s *replicaStream) send() error {
	if err := s.conn.SetWriteDeadline(time.Now().Add(s.db.peerTimeout(s.primary))); err != nil {
		return err
	}
	_, err := s.conn.Write(s.out)
	return err
}

// next handles one batch and acknowledges it.
func (s *replicaStream) next() error {
	p, err := s.read(frameBatch, maxFrameBytes)
	if err != nil {
		return err
	}
	m, err := parseBatch(p)
	if err != nil {
		return err
	}
	flushed, err := s.accept(m)
	if err != nil {
		return err
	}
	s.out = appendAck(s.out, ack{epoch: s.epoch, flushed: flushed, stamp: s.db.cfg.Clock()})
	return s.send()
}

// accept checks a batch, flushes it, and returns the LSN of the last flushed record. It
// checks the epoch of every batch, under the lock that Fence takes.
func (s *replicaStream) accept(m batch) (protocol.LSN, error) {
	db := s.db
	if err := db.append.lock(s.ctx); err != nil {
		return 0, err
	}
	defer db.append.unlock()
	if m.epoch != s.epoch {
		return 0, fmt.Errorf("%w: a batch of epoch %d while following epoch %d", ErrStaleEpoch, m.epoch, s.epoch)
	}
	if err := s.mayWrite(); err != nil {
		return 0, err
	}
	for _, r := range m.records {
		if want := s.lineage.EpochAt(r.lsn); r.epoch != want {
			return 0, fmt.Errorf("%w: lsn %d of epoch %d, on this timeline it belongs to epoch %d", errWire, r.lsn, r.epoch,
				want)
		}
		if !r.isBegin() {
			if err := db.cfg.Machine.Check(r.change); err != nil {
				return 0, fmt.Errorf("%w: lsn %d: %w", errWire, r.lsn, err)
			}
		}
	}
	if len(m.records) > 0 {
		if err := db.writeLog(m.records); err != nil {
			return 0, err
		}
	}
	last, err := db.wal.position()
	if err != nil {
		return 0, err
	}
	db.mu.Lock()
	defer db.mu.Unlock()
	s.worked = time.Now()
	db.learnCommit(min(m.commit, last.LSN))
	if m.echo > 0 {
		db.fresh.promise(m.commit, m.echo, db.applied)
	}
	return last.LSN, nil
}
