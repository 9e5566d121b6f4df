package replog

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Limits of the writes under way.
const (
	maxQueuedWrites = 1024    // writes that wait for the writer
	maxBatchRecords = 512     // records that share one flush
	maxBatchBytes   = 1 << 20 // of records that share one flush or one frame; a larger record goes alone
	maxUncommitted  = 4096    // records flushed here and not committed; more writes wait

	// stopWritesGrace is how long StopWrites waits for the answers to flushed writes.
	stopWritesGrace = 250 * time.Millisecond
)

// primacy is the time during which a DB is primary of one epoch.
type primacy struct {
	db     *DB
	epoch  protocol.Epoch
	guard  *fencing.Guard
	quorum protocol.WriteQuorum
	begin  protocol.LSN // of the begin record
	began  time.Time
	queue  chan *write
	ready  chan struct{} // closed when the begin record is applied: from then on reads are current
	idle   signal        // unflushed or unended has decreased

	acknowledging func() // called when a quorum has flushed a record of this primacy; does not block

	ctx    context.Context // ends with the primacy; the cause is the reason
	cancel context.CancelCauseFunc

	// Under DB.mu.
	held      chan struct{} // not nil while writes are held back; closed when they may go on
	unflushed int           // writes that have entered and are neither flushed nor refused
	unended   int           // writes that have entered and have no answer
	waiting   []*write      // flushed and not applied, by LSN
	offered   []Record      // being flushed here, and already for the senders; see Config.SendEarly
	acked     map[protocol.NodeID]protocol.LSN
	sessions  map[protocol.NodeID]*session

	copyingUntil time.Time // before that time, a replica may need the log that follows its copy
	lostReplica  time.Time // when the last session ended
}

// The states of a write. Only a queued one can be abandoned with a known outcome.
const (
	writeQueued int32 = iota
	writeTaken
	writeAbandoned
)

// write is a change that is under way.
type write struct {
	rec     Record
	state   atomic.Int32
	done    chan struct{} // closed when applied, or refused with err
	err     error         // before done is closed: nothing was written, or the outcome is unknown
	flushed protocol.LSN  // its LSN; under DB.mu
}

func newPrimacy(db *DB, promotion failover.Promotion, begin protocol.LSN) *primacy {
	p := &primacy{
		db:       db,
		epoch:    promotion.Epoch,
		guard:    promotion.Guard,
		quorum:   promotion.Quorum,
		begin:    begin,
		began:    time.Now(),
		queue:    make(chan *write, maxQueuedWrites),
		ready:    make(chan struct{}),
		acked:    make(map[protocol.NodeID]protocol.LSN),
		sessions: make(map[protocol.NodeID]*session),

		acknowledging: func() {},
	}
	if promotion.Acknowledging != nil {
		p.acknowledging = promotion.Acknowledging
	}
	p.ctx, p.cancel = context.WithCancelCause(db.ctx)
	return p
}

// endPrimacy ends the primacy, if there is one. The caller holds mu.
func (db *DB) endPrimacy(cause error) {
	p := db.primacy
	if p == nil {
		return
	}
	db.primacy = nil
	db.noRoom.Store(nil)
	p.cancel(cause)
	for _, s := range p.sessions {
		hangUp(s.conn)
	}
}

// alive reports whether p is the current primacy and above the fence. The caller
// holds mu.
func (p *primacy) alive() bool {
	return p.db.primacy == p && p.epoch >= p.db.fence && p.db.usable() == nil
}

// write is the only goroutine that writes records of the primacy. In a loop, it flushes
// all queued writes together.
func (p *primacy) write() {
	for p.roomForMore() {
		batch := p.collect()
		if batch == nil {
			return
		}
		p.flush(batch)
	}
}

// roomForMore waits until fewer than maxUncommitted records are uncommitted. It returns
// false if the primacy is over. Meanwhile writes stay queued, so their callers can abandon
// them and know that nothing was written.
func (p *primacy) roomForMore() bool {
	for {
		changed := p.db.committed.wait()
		last, err := p.db.wal.position()
		p.db.mu.Lock()
		room := last.LSN < p.db.commit+maxUncommitted
		p.db.mu.Unlock()
		if err != nil {
			return false
		}
		if room {
			return true
		}
		select {
		case <-changed:
		case <-p.ctx.Done():
			return false
		}
	}
}

// collect waits for a write and returns it with those queued after it, within the limits of
// a batch. It returns nil if the primacy is over. While the disk is full, it checks regularly
// whether there is space again.
func (p *primacy) collect() []*write {
	var batch []*write
	var look <-chan time.Time
	if p.db.noRoom.Load() != nil {
		tick := time.NewTicker(2 * pace.Tick)
		defer tick.Stop()
		look = tick.C
	}
	for batch == nil {
		select {
		case w := <-p.queue:
			batch = append(batch, w)
		case <-look:
			p.lookForRoom()
		case <-p.ctx.Done():
			return nil
		}
	}
	for bytes := batch[0].rec.size(); len(batch) < maxBatchRecords && bytes < maxBatchBytes; {
		select {
		case w := <-p.queue:
			batch = append(batch, w)
			bytes += w.rec.size()
		default:
			return batch
		}
	}
	return batch
}

// flush assigns LSNs to a batch and flushes it.
func (p *primacy) flush(batch []*write) {
	db := p.db
	if err := db.append.lock(p.ctx); err != nil {
		return // the primacy is over, and the callers find out themselves
	}
	defer db.append.unlock()
	last, err := db.wal.position()
	db.mu.Lock()
	alive := p.alive()
	db.mu.Unlock()
	if !alive {
		return
	}
	if err != nil {
		p.refuse(batch, err)
		return
	}
	taken := batch[:0:0]
	records := make([]Record, 0, len(batch))
	for _, w := range batch {
		if !w.state.CompareAndSwap(writeQueued, writeTaken) {
			continue // its caller has abandoned it
		}
		last.LSN++
		w.rec.epoch, w.rec.lsn = p.epoch, last.LSN
		taken = append(taken, w)
		records = append(records, w.rec)
	}
	if len(taken) == 0 {
		return
	}
	if db.cfg.SendEarly {
		p.offer(records)
	}
	err = db.writeLog(records)
	p.noteRoom(err)
	db.mu.Lock()
	if p.offered = nil; err != nil && db.cfg.SendEarly && db.primacy == p {
		db.endPrimacy(err)
	}
	p.unflushed -= len(taken)
	for _, w := range taken {
		w.flushed = w.rec.lsn
		if err != nil {
			w.err = err
			close(w.done)
		}
	}
	if err == nil {
		p.waiting = append(p.waiting, taken...)
		p.wakeApplied() // an ack may have committed them since the flush
		db.advanceCommit(p)
	}
	db.mu.Unlock()
	p.idle.broadcast()
	db.flushed.broadcast()
}

// offer gives the senders records that are not flushed yet.
func (p *primacy) offer(records []Record) {
	p.db.mu.Lock()
	p.offered = records
	p.db.mu.Unlock()
	p.db.flushed.broadcast()
}

// offeredFrom returns the offered records if they begin at an LSN.
func (p *primacy) offeredFrom(lsn protocol.LSN) []Record {
	p.db.mu.Lock()
	defer p.db.mu.Unlock()
	if len(p.offered) == 0 || p.offered[0].lsn != lsn {
		return nil
	}
	return p.offered
}

// lookForRoom checks whether the disk has space.
func (p *primacy) lookForRoom() {
	if p.db.append.lock(p.ctx) != nil {
		return
	}
	defer p.db.append.unlock()
	err := p.db.wal.tryRoom()
	if errors.Is(err, ErrFailed) {
		p.db.fail(err)
	}
	p.noteRoom(err)
}

// noteRoom records since when writes of this primacy have failed. nil ends that.
func (p *primacy) noteRoom(err error) {
	if err == nil {
		p.db.noRoom.Store(nil)
		return
	}
	cause := err // a copy, so that a success allocates nothing
	p.db.writeErr.Store(&cause)
	p.db.mu.Lock()
	first := p.db.primacy == p && p.db.noRoom.Load() == nil
	if first {
		now := time.Now()
		p.db.noRoom.Store(&now)
	}
	p.db.mu.Unlock()
	if first {
		p.db.log.Warn("cannot write to the log; another node becomes primary unless this ends soon", "error", err)
	}
}

// refuse ends queued writes with err. Nothing was written.
func (p *primacy) refuse(batch []*write, err error) {
	p.db.mu.Lock()
	for _, w := range batch {
		if w.state.CompareAndSwap(writeQueued, writeAbandoned) {
			w.err = err
			p.unflushed--
			close(w.done)
		}
	}
	p.db.mu.Unlock()
	p.idle.broadcast()
}

// advanceCommit commits the records that a quorum has flushed, if the begin record of p's
// epoch is one of them. The caller holds mu.
func (db *DB) advanceCommit(p *primacy) {
	if !p.alive() {
		return
	}
	last, err := db.wal.position()
	if err != nil {
		return
	}
	if c := min(p.quorum.Durable(p.flushedBy(last.LSN)), last.LSN); c >= p.begin {
		db.learnCommit(c)
		p.acknowledging()
	}
}

// flushedBy returns how far each node has flushed the log; own is the last LSN that is
// flushed here. The caller holds mu.
func (p *primacy) flushedBy(own protocol.LSN) func(protocol.NodeID) protocol.LSN {
	return func(id protocol.NodeID) protocol.LSN {
		if id == p.db.cfg.NodeID {
			return own
		}
		return p.acked[id]
	}
}

// learnCommit raises the commit LSN. The caller holds mu and knows that lsn is flushed here.
func (db *DB) learnCommit(lsn protocol.LSN) {
	if lsn > db.commit {
		db.commit = lsn
		db.wal.stageCommit(lsn)
		db.committed.broadcast()
	}
}

// confirmations returns how many nodes of the quorum are known to have flushed lsn. The
// caller holds mu.
func (p *primacy) confirmations(lsn protocol.LSN) int {
	last, err := p.db.wal.position()
	if err != nil {
		return 0
	}
	n, flushed := 0, p.flushedBy(last.LSN)
	for _, id := range p.quorum.Nodes {
		if flushed(id) >= lsn {
			n++
		}
	}
	return n
}

// StopWrites holds new writes back and returns when all earlier ones are flushed. After
// that it waits up to stopWritesGrace for their answers, so that a switchover leaves no
// client with an unknown outcome. Writes are held back until ResumeWrites, until the node
// is no longer primary, or until their own deadline. On a replica StopWrites does
// nothing.
func (db *DB) StopWrites(ctx context.Context) error {
	db.mu.Lock()
	p := db.primacy
	if err := db.usable(); err != nil || p == nil {
		db.mu.Unlock()
		return err
	}
	if p.held == nil {
		p.held = make(chan struct{})
	}
	db.mu.Unlock()
	if err := p.waitIdle(ctx, func() bool { return p.unflushed == 0 }); err != nil {
		return err
	}
	grace, cancel := context.WithTimeout(ctx, stopWritesGrace+2*time.Duration(db.Distance()))
	defer cancel()
	if err := p.waitIdle(grace, func() bool { return p.unended == 0 }); err != nil &&
		!errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return nil
}

// waitIdle waits until idle returns true or the primacy ends. It calls idle with DB.mu held. It
// returns an error only if ctx ends first.
func (p *primacy) waitIdle(ctx context.Context, idle func() bool) error {
	for {
		changed := p.idle.wait()
		p.db.mu.Lock()
		ok := idle()
		p.db.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-changed:
		case <-p.ctx.Done():
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// ResumeWrites ends StopWrites.
func (db *DB) ResumeWrites() {
	db.mu.Lock()
	defer db.mu.Unlock()
	if p := db.primacy; p != nil && p.held != nil {
		close(p.held)
		p.held = nil
	}
}
