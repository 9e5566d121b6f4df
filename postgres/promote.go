package postgres

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// promotePoll is the time between two looks at a server that promotes itself.
	promotePoll = time.Millisecond
	// confirmPoll is the first time between two looks at the replicas of a new timeline. It grows to retryMin.
	confirmPoll = 5 * time.Millisecond
	// forever is the patience for a query that only its context ends.
	forever = time.Duration(math.MaxInt64)
)

// primacy is the time from a call of Promote until the server has been stopped.
type primacy struct {
	failover.Promotion
	fork    protocol.Position // where the cluster has its timeline start
	current context.Context
	end     context.CancelFunc
}

func (p *primacy) fail(err error) {
	if p.Failed != nil {
		p.Failed(err)
	}
}

// phase is how far a primacy has got.
type phase int

const (
	promoting phase = iota
	serving
	handingOver // the server shuts down, or has shut down, for a switchover
)

// Promote implements failover.Database. It takes files and signals, and no query.
func (db *DB) Promote(ctx context.Context, promotion failover.Promotion) error {
	if err := db.lock(ctx); err != nil {
		return err
	}
	defer db.unlock()
	began, p := time.Now(), &primacy{Promotion: promotion}
	if n := len(p.Lineage); n > 1 {
		p.fork = protocol.Position{Timeline: p.Lineage[n-2].Epoch, LSN: p.Lineage[n-2].End}
	}
	at, err := db.beginPrimacy(ctx, p)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.current, cancel)()
	unused, err := (&promoter{db: db, primacy: p, at: at}).run(ctx)
	if err != nil {
		return err
	}
	first, err := db.store.wal.End()
	if err == nil && db.store.look().origin.Unused {
		err = db.store.markUsed()
	}
	if err != nil {
		return err
	}
	if n := len(first.Lineage); first.Timeline != p.Epoch || n < 2 || first.Lineage[n-2].End != at.LSN {
		return fmt.Errorf("PostgreSQL has not started timeline %d at %s: its timelines are %v", p.Epoch, at, first.Lineage)
	}
	err = fmt.Errorf("epoch %d ended during the promotion", p.Epoch)
	db.update(func() {
		if db.primacy == p && db.fence <= p.Epoch && db.crash == nil {
			db.phase, db.led, err = serving, p.Epoch, nil
		}
	})
	if err == nil {
		db.log.Info("promoted PostgreSQL", "timeline", p.Epoch, "at", wal.FormatLSN(at.LSN), "took", time.Since(began))
		db.running.Go(func() { db.confirm(p, first.LSN, unused) })
	}
	return err
}

// beginPrimacy checks that the data fits a promotion, or creates it, and returns where its WAL ends. From
// then on, Fence and Demote stop the server.
func (db *DB) beginPrimacy(ctx context.Context, p *primacy) (protocol.Position, error) {
	if err := db.relay.Stop(ctx); err != nil {
		return protocol.Position{}, err
	}
	at, err := db.Position(ctx)
	switch data := db.store.look(); {
	case err != nil:
	case data.rejoin != nil && data.state == hasData:
		err = errStarting
	case at != p.fork || data.state == lostData:
		err = fmt.Errorf("the WAL ends at %s, and epoch %d starts at %s", at, p.Epoch, p.fork)
	case data.state == noData:
		if err = db.store.create(ctx); err != nil {
			err = fmt.Errorf("create the database: %w", err)
		}
	case data.origin.Separate:
		err = db.store.editOrigin(func(o *origin) { o.Separate = false })
	}
	if err != nil {
		return at, err
	}
	end, err := db.store.wal.End()
	if err != nil {
		return at, err
	}
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.fence > p.Epoch || db.primacy != nil {
		return at, fmt.Errorf("epoch %d is over, or has begun already: epoch %d is fenced", p.Epoch, db.fence)
	}
	p.current, p.end = context.WithCancel(db.ctx)
	db.primacy, db.phase, db.quorum, db.led, db.foreign, db.trouble = p, promoting, p.Quorum, 0, "", nil
	db.planned = planned{}
	db.target.end()
	return end.Position, nil
}

// inProduction reports whether a server that was started as a replica has been promoted.
func (s *server) inProduction() bool {
	if files.Exists(s.dataPath(standbyFile)) {
		return false
	}
	control, err := wal.ReadControlHead(s.path(dataDir))
	return err == nil && control.State == wal.InProduction
}

// during runs f unless the primacy has ended. The primacy does not end meanwhile.
func (db *DB) during(p *primacy, f func() error) error {
	db.halting.Lock()
	defer db.halting.Unlock()
	if p.current.Err() != nil {
		return fmt.Errorf("epoch %d has ended", p.Epoch)
	}
	return f()
}

// endPrimacy stops the server if it is primary of an epoch below epoch. When it returns, that server
// has ended, whoever stopped it.
func (db *DB) endPrimacy(epoch protocol.Epoch) {
	p := db.look().primacy
	if p == nil || p.Epoch >= epoch {
		return
	}
	p.end()
	db.halting.Lock()
	defer db.halting.Unlock()
	if db.look().primacy == p {
		db.server.postmaster.Stop(process.ImmediateShutdown, process.KillAfter)
		db.update(func() { db.primacy = nil })
		db.follower.poke()
	}
}

// confirm reports when a quorum has the WAL up to first, on the new timeline. Without that report, the
// cluster changes no members. It has the files of the unused epochs archived then. Earlier, the next primary
// could archive the same ones again, which most archives refuse. Last it writes a checkpoint, because
// pg_rewind on another node looks for the timeline there.
func (db *DB) confirm(p *primacy, first protocol.LSN, unused []protocol.Epoch) {
	for wait := confirmPoll; p.Quorum.Copies > 1; wait = min(wait+time.Millisecond, retryMin) {
		if sleep(p.current, wait) != nil {
			return
		}
		if all, err := listSenders(p.current, db.quick, p.Quorum); err == nil && p.Quorum.Durable(all.flushed) >= first {
			break
		}
	}
	if err := db.during(p, func() error { return db.server.archiveUnused(unused) }); err != nil && p.current.Err() == nil {
		db.log.Warn("cannot archive the history files of unused epochs", "epochs", unused, "error", err)
	}
	if p.Acknowledging != nil && p.current.Err() == nil {
		p.Acknowledging()
	}
	if sleep(p.current, retryMin) == nil { // the first commits have the disk to themselves
		db.running.Go(func() { db.keepMarking(p) })
		db.applier.poke()
		db.holdWAL(p.current)
		_, _ = db.chores.query(p.current, forever, "CHECKPOINT") // after an error, that node orders one itself
	}
}
