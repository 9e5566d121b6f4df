package sim

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/replog"
	"github.com/aiondb/aiondb-ha/protocol"
)

// compactOften is the growth of the log between two compactions in a script with snapshots: about 60 records. A
// replica that is away for some seconds then needs a copy.
const compactOften = 2 << 10

// replogDatabase is the real internal/replog as the database of a process; see Script.Replog.
//
// The model database of that process does not run. It only shows the role and the stored log of the real one to the
// ledger.
type replogDatabase struct {
	*replog.DB
	p        *process
	files    *replogStorage
	state    *replogMachine
	listener *streamListener
	follows  atomic.Uint64 // the epoch of the last primary that it was given; 0 after a promotion
}

// openReplog opens the database with what is on the host's disk.
func openReplog(p *process, logger hclog.Logger) (*replogDatabase, error) {
	db := &replogDatabase{p: p, listener: newStreamListener(p)}
	db.files = newReplogStorage(db)
	db.state = &replogMachine{files: db.files}
	cfg := replog.Config{Dir: "simulated", Storage: db.files, Machine: db.state, NodeID: p.id, Listener: db.listener,
		Dial: p.dial, Logger: logger, Clock: p.m.clock.now, SendEarly: p.c.early}
	if p.c.snapshots {
		cfg.CompactBytes = compactOften
	}
	var err error
	db.DB, err = replog.Open(cfg)
	return db, err
}

// close ends the goroutines of the database, if there is one.
func (db *replogDatabase) close() {
	if db != nil {
		_ = db.Close()
	}
}

func (db *replogDatabase) Position(ctx context.Context) (protocol.Position, error) {
	if err := db.p.pass(); err != nil {
		return protocol.Position{}, err
	}
	return db.DB.Position(ctx)
}

func (db *replogDatabase) Fence(ctx context.Context, epoch protocol.Epoch) error {
	if err := db.p.pass(); err != nil || db.p.c.broken.fenceIgnored {
		return err
	}
	return db.DB.Fence(ctx, epoch)
}

func (db *replogDatabase) Promote(ctx context.Context, promotion failover.Promotion) error {
	p, shown := db.p, db.p.db
	if err := cmp.Or(shown.startAsPrimary(ctx), p.pass()); err != nil {
		return err
	}
	p.c.checkPosition(p, promotion.Epoch)
	if p.c.broken.ackTooSmall {
		promotion.Quorum.Copies--
	}
	db.follows.Store(0)
	if err := db.DB.Promote(ctx, promotion); err != nil || p.isDead() {
		return cmp.Or(err, errDead)
	}
	fork := 0
	if n := len(promotion.Lineage); n > 1 {
		fork = int(promotion.Lineage[n-2].End)
	}
	shown.mu.Lock()
	defer shown.mu.Unlock()
	shown.promotion, shown.following = &promotion, failover.Demotion{}
	p.c.ledger.promoted(p, promotion.Epoch, shown.log.upTo(fork))
	return nil
}

func (db *replogDatabase) Demote(ctx context.Context, d failover.Demotion) error {
	shown := db.p.db
	if err := db.p.pass(); err != nil {
		return err
	}
	shown.mu.Lock()
	if db.p.c.broken.fenceIgnored && d.Primary == protocol.NoNode && shown.promotion == nil {
		shown.mu.Unlock()
		return nil
	}
	shown.promotion, shown.following = nil, d
	shown.mu.Unlock()
	if d.Primary != protocol.NoNode {
		db.follows.Store(uint64(d.Epoch))
	}
	return db.DB.Demote(ctx, d)
}

// write appends one record for a client, and returns nil when it is acknowledged.
func (db *replogDatabase) write(what uint64) error {
	if db.p.paused() {
		return errHeld
	}
	ctx, cancel := context.WithTimeout(context.Background(), db.p.c.patience(ackTimeout))
	defer cancel()
	ack, _, err := db.Append(ctx, binary.LittleEndian.AppendUint64(nil, what))
	if err != nil || db.p.isDead() {
		return cmp.Or(err, errDead)
	}
	applied, lsn := db.state.now(), int(ack.LSN)
	if lsn > applied.end() || applied.sum(lsn) != chain(applied.sum(lsn-1), ack.Epoch, what) {
		db.p.c.ledger.violated("I3", "node %d acknowledges LSN %d, but has not applied that write there", db.p.id, lsn)
		return errors.New("the write is not applied")
	}
	db.p.c.ledger.acknowledged(db.p, ack.Epoch, new(applied.upTo(lsn)))
	return nil
}

// read is a linearizable read.
func (db *replogDatabase) read() error {
	since := db.p.c.ledger.readBegins()
	ctx, cancel := context.WithTimeout(context.Background(), db.p.c.patience(ackTimeout))
	defer cancel()
	var seen wal
	_, err := db.Current(ctx, func() error {
		seen = db.state.now()
		return db.p.pass()
	})
	if err != nil || db.p.isDead() {
		return cmp.Or(err, errDead)
	}
	db.p.c.ledger.read(db.p, seen.position(seen.end()).Timeline, since, &seen)
	return nil
}
