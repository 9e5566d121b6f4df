package sim

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
)

const (
	// upgradeTaskTime is how long each task of a major upgrade takes, so that a crash or an order can fall into it.
	upgradeTaskTime = 150 * time.Millisecond
	// lastRecordsTime is how long a primary that shuts down, and each replica, waits for the last records.
	lastRecordsTime = time.Second
)

var (
	errOtherVersion = errors.New("the primary has another major version")
	errUnlinked     = errors.New("the log does not end where the source has stopped")

	_ upgrade.Engine = identified{}
	_ ops.Engine     = identified{}
)

// UseOperations keeps the function, for tests that act as the engine or as the operator.
func (db identified) UseOperations(running func() ops.Running) { db.p.operations = running }

// Upgrade does a task of a major upgrade. As with PostgreSQL, the log goes on, the identity changes, and no record
// passes between two versions. A crash keeps the version and the converted data, and forgets the seal.
func (db identified) Upgrade(ctx context.Context, t upgrade.Task, o upgrade.Order) (r upgrade.Result, err error) {
	if err := cmp.Or(db.p.sleep(upgradeTaskTime), context.Cause(ctx)); err != nil {
		return r, err
	}
	switch t {
	case upgrade.Rehearse:
		err = db.ailing()
	case upgrade.Seal:
		return db.seal(o)
	case upgrade.CatchUp, upgrade.Link, upgrade.Convert:
		if err = db.catchUp(o); err == nil && t != upgrade.CatchUp {
			db.p.m.converted.Store(o.ID)
		}
		db.mu.Lock()
		defer db.mu.Unlock()
		r.New = db.identity(int64(o.Version))
	case upgrade.Switch, upgrade.Finish:
		if err = db.changeVersion(o); errors.Is(err, errUnlinked) && t == upgrade.Finish {
			err = db.Discard(ctx)
		}
	case upgrade.Undo:
		db.p.m.converted.Store(0)
		db.unseal()
	}
	return r, err
}

func (db identified) seal(o upgrade.Order) (upgrade.Result, error) {
	db.await(lastRecordsTime, func() bool {
		for _, n := range o.Nodes {
			if n.ID != db.p.id && db.confirmed[n.ID] < db.log.end() {
				return false
			}
		}
		return true
	})
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.promotion == nil || db.promotion.Epoch != o.Epoch || !db.held {
		return upgrade.Result{}, errNotPrimary
	}
	db.promotion, db.sealed = nil, o.Epoch
	db.changed()
	return upgrade.Result{End: db.log.position(db.flushed)}, nil
}

func (db identified) unseal() {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.sealed = 0
	db.changed()
}

func (db identified) catchUp(o upgrade.Order) error {
	links := func() bool { return o.Links(db.identity(db.p.m.version.Load()), db.log.position(db.flushed)) }
	if !db.await(lastRecordsTime, links) {
		return cmp.Or(db.p.pass(), errUnlinked)
	}
	return db.p.pass()
}

func (db identified) changeVersion(o upgrade.Order) error {
	if db.Contents().ID == o.Old {
		if err := db.catchUp(o); err != nil {
			if errors.Is(err, errUnlinked) && db.p.m.converted.Load() == o.ID {
				db.p.c.ledger.violated("history", "the log of node %d has changed after its conversion", db.p.id)
			}
			return err
		}
		db.p.m.version.Store(int64(o.Version))
	}
	db.unseal()
	return nil
}
