package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// closeTimeout limits a clean shutdown of the server.
const closeTimeout = 5 * time.Second

var (
	_ failover.Database          = (*DB)(nil)
	_ failover.Configurable      = (*DB)(nil)
	_ failover.Drainer           = (*DB)(nil)
	_ failover.QuorumPreparer    = (*DB)(nil)
	_ failover.Identifier        = (*DB)(nil)
	_ failover.Discarder         = (*DB)(nil)
	_ failover.ConditionReporter = (*DB)(nil)
)

// DB is the PostgreSQL server of one node. It is safe for concurrent use.
type DB struct {
	log      hclog.Logger
	server   *server
	store    *store
	relay    *stream.Relay
	usher    *stream.Usher
	orders   *files.Socket
	follower *follower
	monitor  *monitor
	applier  *applier
	mover    *mover
	quick    *session // for queries that take no time
	chores   *session // for checkpoints and slots

	// op is held by whoever starts, stops or changes the server. Demote and Fence stop a
	// primary without it.
	op chan struct{}
	// halting is held while the server of a primacy is started, promoted or stopped for good.
	halting sync.Mutex

	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	running sync.WaitGroup
	closing sync.Once

	mu sync.Mutex
	standing
}

// standing is what the cluster has told this node, and what has come of it.
type standing struct {
	fence    protocol.Epoch
	target   target               // the last one that Demote named
	quorum   protocol.WriteQuorum // by which the server will count after its next start
	outdated time.Time            // when quorum changed

	primacy *primacy       // nil: this node is a replica
	phase   phase          // of primacy
	planned planned        // for the next StopWrites
	led     protocol.Epoch // the epoch of the last primacy, until a successor is known

	cutting protocol.Epoch // not 0: data is being changed to follow the primary of that epoch
	cuts    int            // how often that has begun
	recopy  protocol.Epoch // an operator has ordered a copy from the primary of that epoch
	crash   error          // why the server last ended by itself, until it has recovered
	foreign string         // why following target would destroy data that the cluster has not written
	trouble error          // of the follower's last step
}

// Open prepares the server of a node and starts it as a replica, if there is data. The data
// is created at the first promotion in a new cluster, or else copied from the primary.
func Open(ctx context.Context, cfg Config) (*DB, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	s, err := newServer(cfg)
	if err != nil {
		return nil, err
	}
	if s.host, s.port, err = splitAddr(cfg.Addr); err != nil {
		return nil, err
	}
	db := &DB{log: s.cfg.Logger, server: s, op: make(chan struct{}, 1), standing: standing{quorum: cfg.Quorum}}
	s.postmaster.Exited, s.postmaster.Socket = db.exited, pgwire.SocketPath(s.cfg.Dir, s.port)
	if err := db.prepare(ctx); err != nil {
		return nil, fmt.Errorf("prepare PostgreSQL in %s: %w", cfg.Dir, err)
	}
	if db.orders, err = s.account.OpenSocket(pgwire.SocketPath(s.path(relayDir), orderPort)); err != nil {
		db.relay.Close()
		return nil, err
	}
	db.ctx, db.cancel = context.WithCancel(context.Background())
	db.quick, db.chores = newSession(db.ctx, s), newSession(db.ctx, s)
	db.follower, db.monitor = &follower{DB: db, wake: make(chan struct{}, 1)}, &monitor{db: db}
	db.mover, db.applier = &mover{db: db}, &applier{db: db, wake: make(chan struct{}, 1)}
	db.target = db.target.replace(db.ctx, failover.Demotion{})
	host := stream.Host{Ready: s.postmaster.Ready, Login: s.login, Offer: db.offer, EndSenders: db.endSenders,
		Serves: func(epoch protocol.Epoch) error { return db.look().serves(epoch) }, MayLeave: db.mayLeave, Logger: db.log}
	host.Starting = func() bool { now := db.look(); return now.primacy != nil && now.phase != handingOver }
	if cfg.TrustListener {
		host.Obey = db.obey
	}
	db.usher = stream.OpenUsher(cfg.Listener, host)
	db.running.Go(db.serveOrders)
	db.running.Go(db.follower.run)
	db.running.Go(db.applier.run)
	db.every(sampleEvery, db.monitor.sample)
	db.every(moveEvery, db.mover.tend)
	db.every(pingEvery, db.monitor.ping)
	db.every(reviewEvery, db.monitor.review)
	db.every(reviewEvery, db.monitor.checkRoom)
	db.every(portEvery, db.monitor.watchPort)
	db.every(archiveEvery, db.monitor.archive)
	return db, nil
}

// prepare makes the files and the relay, and finds out what state the data is in.
func (db *DB) prepare(ctx context.Context) (err error) {
	s := db.server
	if err := s.makeHome(); err != nil {
		return err
	}
	if err := errors.Join(s.load(quorumFile, &db.quorum), s.postmaster.StopLeftover()); err != nil {
		return err
	}
	if db.store, err = openStore(ctx, s); err != nil {
		return err
	}
	if err := db.store.noteRestore(db.quorum); err != nil {
		return err
	}
	if control, err := wal.ReadControlHead(s.path(dataDir)); err == nil && !control.Clean() {
		db.crash = errors.New("PostgreSQL was not shut down")
	}
	s.withheld.Store(files.Exists(s.path(unconfirmedFile)))
	s.hintAtWALSize()
	if err := s.checkAddr(ctx); err != nil {
		return err
	}
	db.relay, err = stream.OpenRelay(pgwire.SocketPath(s.path(relayDir), relayPort), s.service, s.dialPeer,
		db.store.receivers)
	return err
}

// repairRelay makes the directory of the relay again, with what is in it, if somebody has removed or changed it.
func (db *DB) repairRelay() error {
	return cmp.Or(db.server.account.KeepPrivate(db.server.path(relayDir)), db.relay.Repair(), db.orders.Repair())
}

// Close shuts the server down and waits for all goroutines.
func (db *DB) Close() (err error) {
	db.closing.Do(func() {
		db.cancel()
		db.op <- struct{}{} // for good: nobody starts the server again
		now := db.look()
		if now.primacy == nil && now.led != 0 {
			db.settle(now.led)
		} else if !db.server.postmaster.Stop(process.FastShutdown, closeTimeout) {
			db.log.Warn("PostgreSQL did not shut down in time, and was stopped at once", "limit", closeTimeout)
		}
		db.usher.Close() // the server has sent all WAL
		db.relay.Close()
		db.running.Wait()
		db.quick.close()
		db.chores.close()
		err = db.server.removeMemberSlots()
	})
	return err
}

// SocketDir returns the directory of the server's Unix socket, for psql on this machine.
func (db *DB) SocketDir() string { return db.server.cfg.Dir }

// PrepareQuorum implements failover.QuorumPreparer.
func (db *DB) PrepareQuorum(q protocol.WriteQuorum) {
	db.update(func() { db.quorum, db.outdated = q, time.Now() })
}

// Fence implements failover.Database.
func (db *DB) Fence(ctx context.Context, epoch protocol.Epoch) error {
	var cutting protocol.Epoch
	db.update(func() {
		db.fence, cutting = max(db.fence, epoch), db.cutting
		if db.target.named() && db.target.epoch() < db.fence {
			db.target.end()
		}
	})
	db.endPrimacy(epoch)
	err := db.relay.Raise(ctx, epoch)
	if cutting != 0 && cutting < epoch && !db.store.look().spare() { // a spare node promises no position
		return fmt.Errorf("the data is being changed to follow the primary of epoch %d", cutting)
	}
	return err
}

// Demote implements failover.Database. A primary is stopped before it returns. The follower
// does the rest.
func (db *DB) Demote(_ context.Context, d failover.Demotion) error {
	if d.Primary == db.server.cfg.NodeID {
		d.Primary = protocol.NoNode
	}
	db.endPrimacy(math.MaxUint64)
	db.update(func() {
		if db.target = db.target.replace(db.ctx, d); db.target.named() {
			db.led = 0
		}
	})
	db.follower.poke()
	return db.store.updateRejoin(db.look().target)
}

// Contents implements failover.Identifier. The ID is PostgreSQL's system identifier.
func (db *DB) Contents() failover.Contents {
	data := db.store.look()
	contents := failover.Contents{Foreign: cmp.Or(data.origin.Foreign, db.look().foreign)}
	if !data.origin.Unused {
		contents.ID = data.system
	}
	return contents
}

// Discard implements failover.Discarder. It deletes nothing.
func (db *DB) Discard(ctx context.Context) error {
	if err := db.lock(ctx); err != nil {
		return err
	}
	defer db.unlock()
	if db.look().primacy != nil {
		return errors.New("this node is primary: hand over to another one first")
	}
	db.update(func() { db.cutting, db.cuts = math.MaxUint64, db.cuts+1 })
	defer db.update(func() { db.cutting, db.foreign, db.led, db.crash = 0, "", 0, nil })
	db.server.postmaster.Stop(process.FastShutdown, shutdownLimit)
	return db.store.setAside(time.Now())
}

// exited handles the end of the server. err is nil if this node has stopped it.
func (db *DB) exited(err error) {
	db.relay.Reset()
	db.store.notePromotionByHand()
	if err == nil || db.ctx.Err() != nil {
		return
	}
	if p := db.server.postmaster.Current(); p != nil {
		db.server.configurer.noteExit(p.Launch, err)
	}
	var before standing
	db.update(func() {
		before, db.crash, db.led = db.standing, err, 0
		if db.phase != promoting { // Promote handles that itself
			db.primacy = nil
		}
	})
	if before.crash == nil { // the follower reports a server that does not start
		db.log.Error(err.Error())
	}
	if before.primacy != nil && before.phase != promoting {
		before.primacy.end()
		before.primacy.fail(err)
	}
	db.follower.poke()
}

func (db *DB) lock(ctx context.Context) error {
	select {
	case db.op <- struct{}{}:
		return nil
	case <-db.ctx.Done():
		return errors.New("the database is closed")
	case <-ctx.Done():
		return fmt.Errorf("the PostgreSQL server is being started or stopped: %w", context.Cause(ctx))
	}
}

func (db *DB) unlock() { <-db.op }

func (db *DB) look() standing {
	db.mu.Lock()
	defer db.mu.Unlock()
	return db.standing
}

// update runs change under mu.
func (db *DB) update(change func()) {
	db.mu.Lock()
	defer db.mu.Unlock()
	change()
}

// every starts a task that calls f at an interval until the database is closed.
func (db *DB) every(interval time.Duration, f func(context.Context)) {
	db.running.Go(func() {
		for f(db.ctx); sleep(db.ctx, db.next(interval)) == nil; {
			f(db.ctx)
		}
	})
}

// next returns the time until a periodic task is due.
func (db *DB) next(interval time.Duration) time.Duration {
	return pace.Next(db.server.cfg.NodeID, interval)
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return context.Cause(ctx)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
