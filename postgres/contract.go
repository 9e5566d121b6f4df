package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/plan/archiving"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/protocol"
)

// SocketDir returns the directory of the server's Unix socket, for psql on this machine.
func (db *DB) SocketDir() string { return db.server.Dir }

// PrepareQuorum implements failover.QuorumPreparer.
func (db *DB) PrepareQuorum(q protocol.WriteQuorum) {
	db.role.Update(func(cur *role.Standing) { cur.Quorum, cur.Outdated = q, time.Now() })
}

// UseRoundTrips implements failover.DistanceAware.
func (db *DB) UseRoundTrips(trips failover.RoundTrips) {
	db.server.Distances.Use(trips.Recent)
	db.server.Distances.UsePaths(trips.Shortest)
}

// KeepLogFor implements failover.LogKeeper. Each of the replicas gets a slot.
func (db *DB) KeepLogFor(replicas func() map[protocol.NodeID]protocol.LSN) {
	db.role.Update(func(cur *role.Standing) { cur.KeptFor = replicas })
}

// ShareArchive connects the archive's keeper to those of the other nodes. Only the node calls it.
func (db *DB) ShareArchive(peers archiving.Peers) (note func() []byte) {
	db.archive.Cluster.Set(peers)
	return db.archive.Note
}

var _ archiving.Engine = (*DB)(nil)

// Fence implements failover.Database.
func (db *DB) Fence(ctx context.Context, epoch protocol.Epoch) error {
	var cutting protocol.Epoch
	db.role.Update(func(cur *role.Standing) {
		cur.Fence, cutting = max(cur.Fence, epoch), cur.Cutting
		if cur.Target.Named() && cur.Target.Epoch() < cur.Fence {
			cur.Target.End()
		}
	})
	if now := db.role.Look(); now.Fence == epoch && !now.Target.Named() {
		db.mover.Anticipate()
	}
	db.owner.EndPrimacy(epoch)
	err := db.relay.Raise(ctx, epoch)
	if cutting != 0 && cutting < epoch && !db.store.Look().Spare() { // a spare node promises no position
		return fmt.Errorf("the data is being changed to follow the primary of epoch %d", cutting)
	}
	return err
}

// Demote implements failover.Database. A primary is stopped before it returns. The follower
// does the rest.
func (db *DB) Demote(_ context.Context, d failover.Demotion) error {
	if d.Primary == db.server.Node {
		d.Primary = protocol.NoNode
	}
	db.owner.EndPrimacy(math.MaxUint64)
	db.role.Update(func(cur *role.Standing) {
		if cur.Target = cur.Target.Replace(db.role.Life, d); cur.Target.Named() {
			cur.Led = 0
		}
	})
	db.role.Wake.Ring()
	return db.store.UpdateRejoin(db.role.Look().Target)
}

// Contents implements failover.Identifier. The ID is PostgreSQL's system identifier.
func (db *DB) Contents() failover.Contents {
	held := db.store.Look()
	contents := failover.Contents{Foreign: cmp.Or(held.Origin.Foreign, db.role.Look().Foreign)}
	if !held.Origin.Unused {
		contents.ID = held.System
	}
	return contents
}

// Discard implements failover.Discarder. It deletes nothing.
func (db *DB) Discard(ctx context.Context) error {
	if err := db.role.Lock(ctx); err != nil {
		return err
	}
	defer db.role.Unlock()
	if db.role.Look().Primacy != nil {
		return errors.New("this node is primary: hand over to another one first")
	}
	db.role.Update(func(cur *role.Standing) { cur.Cutting, cur.Cuts = math.MaxUint64, cur.Cuts+1 })
	defer db.role.Update(func(cur *role.Standing) { cur.Cutting, cur.Foreign, cur.Led, cur.Crash = 0, "", 0, nil })
	db.server.Stop(process.FastShutdown, process.ShutdownLimit)
	return db.store.SetAside(time.Now())
}

// KeepCopy implements failover.Rewinder. The server is stopped meanwhile.
func (db *DB) KeepCopy(ctx context.Context) error {
	if err := db.role.Lock(ctx); err != nil {
		return err
	}
	defer db.role.Unlock()
	if db.role.Look().Primacy != nil {
		return errors.New("this node is primary: hand over to another one first")
	}
	db.server.Stop(process.FastShutdown, process.ShutdownLimit)
	return db.store.KeepCopy(ctx, time.Now())
}

// Position implements failover.Database. It returns the end of the last whole record on disk.
func (db *DB) Position(ctx context.Context) (protocol.Position, error) {
	return db.locator.Position(ctx)
}

// Promote implements failover.Database. It takes files and signals, and no query.
func (db *DB) Promote(ctx context.Context, promotion failover.Promotion) error {
	err := db.owner.Promote(ctx, promotion)
	if err == nil {
		db.archive.Promoted(promotion.Epoch)
	}
	return err
}

// PrepareHandover implements failover.Drainer. It writes checkpoints, so that the one of the shutdown is short.
func (db *DB) PrepareHandover(ctx context.Context, h failover.Handover) error {
	return db.handover.Prepare(ctx, h)
}

// Drain implements failover.Drainer. PostgreSQL cannot hold back new transactions, so clients go on meanwhile.
func (db *DB) Drain(ctx context.Context) { db.handover.Drain(ctx) }

// StopWrites implements failover.WriteStopper. It shuts the server down, which sends all WAL to the replicas.
func (db *DB) StopWrites(ctx context.Context) error { return db.handover.StopWrites(ctx) }

// ResumeWrites implements failover.WriteStopper. It waits until the server accepts connections.
func (db *DB) ResumeWrites() { db.handover.ResumeWrites() }

// Upgrade does a task of `aiondb-ha postgres upgrade`. Only the node calls it.
func (db *DB) Upgrade(ctx context.Context, t upgrade.Task, o upgrade.Order) (upgrade.Result, error) {
	return db.upgrader.Do(ctx, t, o)
}

// Condition implements failover.ConditionReporter.
func (db *DB) Condition() failover.Condition {
	c, settings := db.monitor.Condition(), db.applier.Report.Look()
	var port codes.List
	if db.role.Look().Primacy == nil {
		port = db.portWatch.Warnings.Look()
	}
	obstacle, update := db.updates.Look()
	c.RestartFault = obstacle
	c.Findings = slices.Concat(db.archive.Warnings(), port, c.Findings, db.reviewer.Warnings.Look(),
		db.gate.Warnings.Look(), settings.Warnings, update, db.password.Warnings(db.reviewer.Delayed.Load()))
	c.Stream, c.StreamReason = db.mover.Way()
	c.Settings, c.Archive = settings.State, db.archive.State()
	db.databases.Amend(&c)
	c.Warnings = codes.Texts(c.Findings)
	return c
}

// Describe returns the version of the server, and whether it has the guard.
func (db *DB) Describe() string {
	in, with := db.server.InUse(), "with"
	if in.Guard == "" {
		with = "without"
	}
	return fmt.Sprintf("PostgreSQL %d.%d %s aiondb_guard", in.Major, in.Minor, with)
}

// CheckSetting implements failover.Configurable.
func (db *DB) CheckSetting(ctx context.Context, all map[string]string, name string, value *string) error {
	if db.store.Look().State != data.HasData {
		return errors.New("this node has no database yet on which it could try the value: ask another node")
	}
	return db.configurer.Check(ctx, all, name, value, db.role.Look().DataNodes(db.server.Node))
}

// UseSettings implements failover.Configurable.
func (db *DB) UseSettings(all map[string]string) {
	db.configurer.Want(all)
	db.applier.Wake.Ring()
}
