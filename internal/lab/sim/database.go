package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/protocol"
)

var (
	errNotPrimary = errors.New("not primary")
	errHeld       = errors.New("writes are held back")
	errNoStart    = errors.New("the server does not start")
	errFenced     = errors.New("fenced")
	errUnknown    = errors.New("no quorum in time: the record may be written")
)

// The timeouts of the model database.
const (
	ackTimeout  = 400 * time.Millisecond // of a write, for a quorum and for a lapsed lease
	pullTimeout = time.Second            // of a replica, for the answer of its primary
	pullWait    = 150 * time.Millisecond // until a primary answers a replica that is up to date
	pullRetry   = 10 * time.Millisecond
	pullBatch   = 64

	checkpointTime = 20 * time.Millisecond // before a handover
)

// database is the smallest data plane that follows the rules of failover.Database: a log
// that the primary writes and the replicas pull. One goroutine flushes records, and
// replicas confirm what they have flushed. A write is acknowledged when a quorum has
// flushed it and the guard, asked last, allows it.
type database struct {
	p *process

	mu        sync.Mutex
	log       wal
	flushed   int
	fence     protocol.Epoch
	sealed    protocol.Epoch // in which an upgrade has stopped this primary; 0: none has
	following failover.Demotion
	promotion *failover.Promotion // nil: replica
	begun     int                 // LSN of the first record of the own epoch
	confirmed map[protocol.NodeID]int
	promoted  time.Time
	pulled    map[protocol.NodeID]time.Time // the last request of each replica
	held      bool
	writing   int   // calls of write that have not returned
	unfenced  bool  // it has restarted, and accepts no stream before the next Fence
	cuts      int   // how often the log was truncated
	bad       error // returned by Promote; nil: it works
	waiters   []*waiter
}

var (
	_ failover.Database = (*database)(nil)
	_ failover.Drainer  = (*database)(nil)
)

// newDatabase returns a database with the log that a crash has left.
func newDatabase(p *process, log wal) *database {
	return &database{p: p, log: log, flushed: log.end()}
}

// waiter waits until done returns true. Both fields are guarded by the mu of its database.
type waiter struct {
	done func() bool
	over chan struct{} // closed when done has returned true
}

// changed wakes the waiters whose conditions are now true. The caller holds mu.
func (db *database) changed() {
	db.waiters = slices.DeleteFunc(db.waiters, func(w *waiter) bool {
		if !w.done() {
			return false
		}
		close(w.over)
		return true
	})
}

// watch returns a channel that is closed when done returns true. It calls done with mu held,
// now and after every change, until the caller calls stop.
func (db *database) watch(done func() bool) (over <-chan struct{}, stop func()) {
	w := &waiter{done: done, over: make(chan struct{})}
	db.mu.Lock()
	defer db.mu.Unlock()
	if done() {
		close(w.over)
		return w.over, func() {}
	}
	db.waiters = append(db.waiters, w)
	return w.over, func() {
		db.mu.Lock()
		defer db.mu.Unlock()
		if i := slices.Index(db.waiters, w); i >= 0 {
			db.waiters = slices.Delete(db.waiters, i, i+1)
		}
	}
}

// await waits until done returns true, and returns false after timeout. It calls done with
// mu held.
func (db *database) await(timeout time.Duration, done func() bool) bool {
	over, stop := db.watch(done)
	select {
	case <-over:
		return true
	default:
	}
	defer stop()
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-over:
		return true
	case <-timer.C:
	case <-db.p.dead:
	}
	return false
}

// The ailments of a database.
const (
	failing int32 = 1 + iota
	recovering
	deafInDemote
	restarting
)

var ailments = []int32{failing, recovering, deafInDemote, restarting}

// ailing returns the error of a database that fails or recovers.
func (db *database) ailing() error {
	switch db.p.m.ailment.Load() {
	case failing:
		return errors.New("no connection to the database")
	case recovering, restarting:
		return failover.ErrStarting
	}
	return nil
}

// restart makes the database forget everything but its flushed log, as when its process is
// killed and started again while the node runs.
func (db *database) restart() {
	db.mu.Lock()
	lost := db.promotion
	db.log.cut(db.flushed)
	db.cuts++
	db.fence, db.following, db.promotion, db.held, db.unfenced = 0, failover.Demotion{}, nil, false, true
	db.changed()
	db.mu.Unlock()
	if lost != nil {
		lost.Failed(errors.New("the database was killed"))
	}
}

func (db *database) Position(context.Context) (protocol.Position, error) {
	if err := cmp.Or(db.p.pass(), db.ailing()); err != nil {
		return protocol.Position{}, err
	}
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.sealed != 0 && db.fence > db.sealed {
		return protocol.Position{}, failover.ErrStarting
	}
	return db.log.position(db.flushed), nil
}

// Fence waits for the flush in progress. So everything that was received before the fence
// is part of the position that is read next.
func (db *database) Fence(ctx context.Context, epoch protocol.Epoch) error {
	if err := db.p.pass(); err != nil || db.p.c.broken.fenceIgnored {
		return err
	}
	db.mu.Lock()
	db.fence, db.unfenced = max(db.fence, epoch), false
	db.changed()
	db.mu.Unlock()
	return db.awaitFlush(ctx)
}

func (db *database) awaitFlush(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() {
		db.mu.Lock()
		defer db.mu.Unlock()
		db.changed()
	})()
	flushed := false
	db.await(time.Hour, func() bool {
		flushed = db.flushed == db.log.end()
		return flushed || ctx.Err() != nil
	})
	if !flushed {
		return errors.New("the log is not flushed in time")
	}
	return nil
}

func (db *database) Promote(ctx context.Context, p failover.Promotion) error {
	if err := db.p.sleep(time.Millisecond); err != nil {
		return err
	}
	if err := cmp.Or(db.awaitFlush(ctx), db.startAsPrimary(ctx)); err != nil {
		return err
	}
	if err := db.p.pass(); err != nil {
		return err
	}
	if err := db.ailing(); err != nil {
		return err
	}
	db.p.c.checkPosition(db.p, p.Epoch)
	db.mu.Lock()
	defer db.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case db.bad != nil:
		return db.bad
	case p.Epoch < db.fence || db.unfenced || db.sealed != 0:
		return errFenced
	}
	if fork := p.Lineage[:len(p.Lineage)-1]; !slices.Equal(fork, db.log.lineage) {
		return fmt.Errorf("the log has the lineage %v, but the timeline has %v", db.log.lineage, p.Lineage)
	}
	db.promotion, db.following, db.held = &p, failover.Demotion{}, false
	db.confirmed, db.pulled, db.promoted = map[protocol.NodeID]int{}, map[protocol.NodeID]time.Time{}, time.Now()
	db.p.c.ledger.promoted(db.p, p.Epoch, db.log.upTo(db.log.end()))
	db.log.write(p.Epoch, 0) // every timeline begins with such a record
	db.begun = db.log.end()
	db.changed()
	if db.p.c.broken.confirmedEarly {
		db.p.c.tasks.Go(func() {
			time.Sleep(pullRetry)
			p.Acknowledging()
		})
	}
	return nil
}

// startAsPrimary replays the backlog, and returns an error if a fault keeps the server from starting.
func (db *database) startAsPrimary(ctx context.Context) error {
	m := db.p.m
	for began := time.Now(); time.Since(began) < time.Duration(m.backlog.Load()); {
		if err := cmp.Or(db.p.sleep(pullRetry), context.Cause(ctx)); err != nil {
			return err
		}
	}
	if m.unstartable.Load() > 0 {
		return errNoStart
	}
	return m.dataVolume.room()
}

func (db *database) Demote(_ context.Context, d failover.Demotion) error {
	for db.p.m.ailment.Load() == deafInDemote {
		if err := db.p.sleep(pullRetry); err != nil {
			return err
		}
	}
	if err := db.p.sleep(db.p.c.broken.guardLate); err != nil {
		return err
	}
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.p.c.broken.fenceIgnored && d.Primary == protocol.NoNode && db.promotion == nil {
		return nil
	}
	db.promotion, db.following, db.held = nil, d, false
	if d.Primary != protocol.NoNode && d.Epoch >= db.fence {
		keep := int(d.Lineage.CommonPrefix(db.log.lineage))
		if keep < db.log.end() && !db.p.c.broken.noTruncation {
			db.log.cut(keep)
			db.flushed = min(db.flushed, keep)
			db.cuts++
		}
	}
	db.changed()
	return nil
}

// PrepareHandover takes a moment, in which writes continue.
func (db *database) PrepareHandover(ctx context.Context, h failover.Handover) error {
	h.Progress("writing a checkpoint")
	return cmp.Or(db.p.sleep(checkpointTime), db.ailing(), context.Cause(ctx))
}

// Drain holds back new writes until those in progress have their answers.
func (db *database) Drain(ctx context.Context) {
	db.mu.Lock()
	db.held = true
	db.mu.Unlock()
	ends, _ := ctx.Deadline()
	db.await(time.Until(ends), func() bool { return db.writing == 0 || db.promotion == nil })
}

func (db *database) StopWrites(ctx context.Context) error {
	if err := db.p.pass(); err != nil {
		return err
	}
	db.mu.Lock()
	db.held = true
	db.mu.Unlock()
	return db.awaitFlush(ctx)
}

func (db *database) ResumeWrites() {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.held = false
}

// flush makes records durable. It runs in a goroutine of its own.
func (db *database) flush() {
	for !db.p.isDead() {
		if !db.await(time.Minute, func() bool { return db.flushed < db.log.end() }) {
			continue
		}
		db.mu.Lock()
		end, cuts := db.log.end(), db.cuts
		db.mu.Unlock()
		db.p.m.disk.sync(db.p)
		db.mu.Lock()
		if db.cuts == cuts {
			db.flushed = end
			db.changed()
		}
		db.mu.Unlock()
	}
}

// pull follows a primary. It runs in a goroutine of its own.
func (db *database) pull() {
	for !db.p.isDead() {
		var d failover.Demotion
		if !db.await(time.Minute, func() bool { d = db.following; return db.follows(d) }) {
			continue
		}
		if db.pullOnce(d) != nil {
			_ = db.p.sleep(pullRetry)
		}
	}
}

// follows reports whether this replica may accept the stream of d. The caller holds mu.
func (db *database) follows(d failover.Demotion) bool {
	return db.promotion == nil && db.sealed == 0 && d.Primary != protocol.NoNode &&
		(!db.unfenced && d.Epoch >= db.fence || db.p.c.broken.fenceIgnored) &&
		d.Primary == db.following.Primary && d.Epoch == db.following.Epoch
}

// want is a replica's request for the records after its own last one. It confirms what
// the replica has flushed.
type want struct {
	node    protocol.NodeID
	epoch   protocol.Epoch
	have    int
	sum     uint64
	flushed int
}

func (db *database) pullOnce(d failover.Demotion) error {
	db.mu.Lock()
	if !db.follows(d) {
		db.mu.Unlock()
		return nil
	}
	w := want{node: db.p.id, epoch: d.Epoch, have: db.log.end(), sum: db.log.sum(db.log.end()), flushed: db.flushed}
	if db.p.c.broken.ackUnflushed {
		w.flushed = w.have
	}
	cuts := db.cuts
	db.mu.Unlock()
	over, stop := db.watch(func() bool { return !db.follows(d) })
	news, err := callUntil(over, db.p, d.Primary, databaseService, db.p.c.patience(pullTimeout), parcelOf(w),
		func(there *process) ([]record, error) { return there.db.serve(w) })
	stop()
	if err = cmp.Or(err, db.p.m.dataVolume.room()); err != nil {
		return err
	}
	db.mu.Lock()
	defer db.mu.Unlock()
	if !db.follows(d) || db.cuts != cuts || db.log.end() != w.have || len(news) == 0 {
		return nil
	}
	if w.have == 0 { // a copy has the version of its source
		db.p.m.version.Store(db.p.c.machine(d.Primary).version.Load())
	}
	db.p.c.ledger.received(db.p, d.Epoch)
	for _, r := range news {
		db.log.take(r)
	}
	db.changed()
	// The next request confirms these records, so it should wait for the flush.
	end := db.log.end()
	if db.p.c.broken.ackUnflushed {
		return nil
	}
	db.mu.Unlock()
	db.await(time.Second, func() bool { return db.flushed >= end || db.cuts != cuts || !db.follows(d) })
	db.mu.Lock()
	return nil
}

// serve answers a replica with the records that it lacks, or with none after a while.
func (db *database) serve(w want) ([]record, error) {
	db.mu.Lock()
	if db.promotion == nil || db.promotion.Epoch != w.epoch {
		db.mu.Unlock()
		return nil, errNotPrimary
	}
	if w.have > 0 && db.p.c.machine(w.node).version.Load() != db.p.m.version.Load() {
		db.mu.Unlock()
		return nil, errOtherVersion
	}
	if !db.log.has(w.have, w.sum) {
		db.p.c.ledger.violated("history", "the log of node %d, %d records, is not a prefix of that of its primary %d "+
			"in epoch %d",
			w.node, w.have, db.p.id, w.epoch)
		db.mu.Unlock()
		return nil, errors.New("the logs have diverged")
	}
	db.pulled[w.node] = time.Now()
	if w.flushed > db.confirmed[w.node] {
		db.confirmed[w.node] = w.flushed
		db.changed()
	}
	db.mu.Unlock()
	mine := func() bool { return db.promotion != nil && db.promotion.Epoch == w.epoch }
	db.await(pullWait, func() bool { return !mine() || db.log.end() > w.have })
	db.mu.Lock()
	defer db.mu.Unlock()
	if !mine() {
		return nil, errNotPrimary
	}
	return slices.Clone(db.log.records[w.have:min(db.log.end(), w.have+pullBatch)]), nil
}

// durable returns the LSN up to which the write quorum of this primary has flushed the log.
// The caller holds mu.
func (db *database) durable() int {
	if db.promotion == nil {
		return 0
	}
	quorum := db.promotion.Quorum
	if db.p.c.broken.ackTooSmall {
		quorum.Copies--
	}
	if db.p.c.broken.ackTooLarge {
		quorum.Copies++
	}
	return int(quorum.Durable(func(id protocol.NodeID) protocol.LSN {
		if id == db.p.id {
			return protocol.LSN(db.flushed)
		}
		return protocol.LSN(db.confirmed[id])
	}))
}

// begin returns the promotion that a request relies on.
func (db *database) begin() (*failover.Promotion, error) {
	if err := db.ailing(); err != nil {
		return nil, err
	}
	switch {
	case db.promotion == nil:
		return nil, errNotPrimary
	case db.promotion.Epoch < db.fence:
		return nil, errFenced
	}
	return db.promotion, nil
}

// write writes one record for a client and returns nil when it is acknowledged.
func (db *database) write(what uint64) error {
	db.mu.Lock()
	p, err := db.begin()
	if err == nil && db.held {
		err = errHeld
	}
	if err = cmp.Or(err, db.p.m.dataVolume.room()); err != nil {
		db.mu.Unlock()
		return err
	}
	db.log.write(p.Epoch, what)
	mine := db.log.upTo(db.log.end())
	db.writing++
	db.changed()
	db.mu.Unlock()
	defer func() {
		db.mu.Lock()
		defer db.mu.Unlock()
		db.writing--
		db.changed()
	}()
	if err := db.awaitQuorum(p, mine.end()); err != nil {
		return err
	}
	if err := db.awaitGuard(p); err != nil {
		return err
	}
	db.p.c.ledger.acknowledged(db.p, p.Epoch, &mine)
	if tell := db.p.c.onAck; tell != nil {
		tell(mark{p.Epoch, mine.end(), mine.sum(mine.end())})
	}
	p.Acknowledging()
	return nil
}

// awaitQuorum waits until a quorum of the voters has flushed the log up to lsn, at most for
// ackTimeout.
func (db *database) awaitQuorum(p *failover.Promotion, lsn int) error {
	there := false
	db.await(db.p.c.patience(ackTimeout), func() bool {
		there = db.promotion == p && db.durable() >= lsn
		return there || db.promotion != p
	})
	if !there {
		return errUnknown
	}
	return nil
}

// awaitGuard asks the guard, and waits a moment for a lapsed lease. Nothing happens between
// the last answer of the guard and the return, so that is the moment of the
// acknowledgement.
func (db *database) awaitGuard(p *failover.Promotion) error {
	if err := db.p.pass(); err != nil {
		return err
	}
	if db.p.c.broken.ackUnguarded {
		return nil
	}
	err := db.check(p)
	if errors.Is(err, fencing.ErrLeaseExpired) {
		ctx, cancel := context.WithTimeout(context.Background(), db.p.c.patience(ackTimeout))
		_ = p.Guard.Wait(ctx, p.Epoch)
		cancel()
		if err := db.p.pass(); err != nil {
			return err
		}
		err = db.check(p)
	}
	return err
}

func (db *database) check(p *failover.Promotion) error {
	err := p.Guard.Check(p.Epoch)
	if late := db.p.c.broken.guardLate; late > 0 {
		db.mu.Lock()
		defer db.mu.Unlock()
		if err == nil {
			db.p.lastAllowed = time.Now()
		} else if time.Since(db.p.lastAllowed) < late {
			err = nil
		}
	}
	return err
}

// read is a linearizable read. A new primary does not know what was acknowledged until a
// quorum has the first record of its epoch, so read waits for that.
func (db *database) read() error {
	since := db.p.c.ledger.readBegins()
	db.mu.Lock()
	p, err := db.begin()
	begun := db.begun
	db.mu.Unlock()
	if err != nil {
		return err
	}
	if err := db.awaitQuorum(p, begun); err != nil {
		return err
	}
	db.mu.Lock()
	if db.promotion != p {
		db.mu.Unlock()
		return errNotPrimary
	}
	seen := db.log.upTo(db.durable())
	db.mu.Unlock()
	if err := db.awaitGuard(p); err != nil {
		return err
	}
	db.p.c.ledger.read(db.p, p.Epoch, since, &seen)
	return nil
}
