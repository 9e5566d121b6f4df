package aiondb

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/aiondb/internal/gate"
	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing"
)

// errDeposed ends a tenure whose server has no fault.
var errDeposed = errors.New("this node is no longer primary")

// tenure is the work of a primary in one epoch. It owns DB.server until done is closed.
type tenure struct {
	db *DB
	failover.Promotion
	ctx    context.Context
	end    context.CancelCauseFunc
	done   chan struct{}
	gate   *gate.Gate
	rounds rounds
	server *server

	serving   atomic.Bool // the gate is open; server is set
	readOnly  atomic.Bool
	busy      atomic.Bool               // the probe waits for the work of clients
	stuck     atomic.Bool               // it waits neither for them nor for a quorum
	snapshots atomic.Bool               // it waits for the server's own snapshot
	asked     atomic.Pointer[time.Time] // since when the probe has waited; nil: it does not
	held      atomic.Pointer[func()]    // ends the hold of a handover at the gate; nil: there is none

	nextLogin    atomic.Pointer[mirror.Login] // for the mirrors, after the next round
	loginFailure note                         // of the loginKeeper
}

func (db *DB) newTenure(p failover.Promotion) *tenure {
	t := &tenure{db: db, Promotion: p, done: make(chan struct{})}
	t.ctx, t.end = context.WithCancelCause(context.Background())
	var scheduler func() *gate.Scheduler
	if !db.cfg.Unscheduled {
		scheduler = func() *gate.Scheduler { return t.server.scheduler }
	}
	t.gate = gate.New(gate.Config{
		Epoch: p.Epoch, TLS: db.tls.config(), RequireTLS: db.requireTLS, ReservedUser: rolePrefix, Confirm: t.confirm,
		Dial: func(ctx context.Context, client net.Addr, cancels bool) (net.Conn, error) {
			return t.server.control.dialFor(ctx, client, t.Epoch, cancels)
		},
		OwnUser: func() string { return db.mirror.Summary().Login.User },
		Mark:    func() (uint64, error) { return t.server.control.mark(t.ctx) },
		Suspend: func() func() { return t.server.control.suspend() },
		Undo:    func(transaction, from, to uint64) { t.server.tail.Undo(transaction, from, to) },
		Forgets: func(what string) { t.server.forgets.Store(what, nil) },
		Logger:  db.logger, Traffic: &db.traffic, Scheduler: scheduler,
	})
	shipping := mirror.Shipping{Append: t.append, QuietBytes: db.checkpointBytes, MaxLogBytes: db.cfg.maxLogBytes,
		AwaitCommits:     func() error { return t.server.control.awaitCommits(t.ctx) },
		HasIndex:         func(id uint64) (bool, error) { return t.server.control.hasIndex(t.ctx, id) },
		Shipped:          t.shipped,
		AwaitDefinitions: func() { t.gate.AwaitDefinitions(t.ctx) },
		Overloads:        func(name string) ([]mirror.Overload, error) { return t.server.control.overloads(t.ctx, name) }}
	t.rounds.run = func() error {
		login := t.nextLogin.Swap(nil) // first, so that the round has its role
		err := t.server.tail.Ship(shipping)
		if err == nil && login != nil {
			err = mirror.SetLogin(*login, t.append)
		}
		if err != nil {
			t.fail(fmt.Errorf("mirror the server's log: %w", err))
		}
		return err
	}
	return t
}

// run serves the clients of l. They wait in its backlog until the server is ready.
func (t *tenure) run(l net.Listener) {
	defer close(t.done)
	var watchers sync.WaitGroup
	began := time.Now()
	if err := t.start(&watchers); err != nil {
		t.fail(err)
		l.Close()
	} else {
		t.db.logger.Info("accepting SQL clients", "address", l.Addr(), "epoch", t.Epoch,
			"after", time.Since(began).Round(time.Millisecond))
		t.db.startFailure.Store("")
		t.limitWrites()
		t.serving.Store(true)
		watchers.Go(t.probe)
		watchers.Go(t.watch)
		watchers.Go(t.takeWayOut)
		t.gate.Serve(t.ctx, l)
	}
	cause := context.Cause(t.ctx)
	failed := !errors.Is(cause, errDeposed)
	if failed {
		t.db.logger.Error("the primary has failed", "epoch", t.Epoch, "error", cause)
		if !t.serving.Load() {
			t.db.startFailure.Store(cause.Error())
		}
		t.Failed(cause)
		t.noteFailure(cause, time.Now())
	}
	watchers.Wait()
	if failed {
		t.db.dropServer()
	}
}

// shipped calls for a trial after a round that no standby server would show to be faulty: it replays only rows, and
// answers no queries.
func (t *tenure) shipped(defines bool) {
	if t.serving.Load() && (defines || t.db.cfg.ColdStandby) {
		t.db.changes.Add(1)
	}
}

// limitWrites makes sessions read-only while a log is nearly too long.
func (t *tenure) limitWrites() {
	t.readOnly.Store(t.db.room() == full)
	t.gate.SetReadOnly(t.readOnly.Load())
}

// fail ends the tenure. An error that follows the end of the epoch is its consequence.
func (t *tenure) fail(err error) {
	if errors.Is(t.Guard.Check(t.Epoch), fencing.ErrNotPrimary) {
		err = errDeposed
	}
	t.end(err)
}

// start returns when the server works, and a quorum has all that it has written.
func (t *tenure) start(watchers *sync.WaitGroup) error {
	db := t.db
	if _, err := db.log.Current(t.ctx, func() error { return nil }); err != nil {
		return err
	}
	if db.mirror.Summary().Login.User == "" {
		if err := mirror.SetLogin(db.markedLogin(), t.append); err != nil {
			return err
		}
	}
	if err := db.startServer(t.ctx, t.Epoch); refusesLogin(err) {
		// Somebody has altered the node's role: the next server creates another.
		return errors.Join(err, mirror.SetLogin(db.markedLogin(), t.append))
	} else if err != nil {
		return err
	}
	t.server = db.server
	watchers.Go(func() {
		select {
		case <-t.server.alive.Done():
			t.end(context.Cause(t.server.alive))
		case <-t.ctx.Done():
		}
	})
	if err := t.server.prepare(t.ctx, db.env); err != nil {
		return err
	}
	return t.rounds.await()
}

func (t *tenure) append(change []byte) error {
	if t.ctx.Err() != nil {
		return context.Cause(t.ctx)
	}
	_, _, err := t.db.log.Append(t.ctx, change)
	return err
}

// confirm is the rule of the gate: an answer leaves after a round that began after it arrived, and then only
// with a lease.
func (t *tenure) confirm() error {
	if err := t.rounds.await(); err != nil {
		return err
	}
	return t.Guard.Wait(t.ctx, t.Epoch)
}
