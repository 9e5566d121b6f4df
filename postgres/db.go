package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/postgres/internal/archive"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/health"
	"github.com/aiondb/aiondb-ha/postgres/internal/major"
	"github.com/aiondb/aiondb-ha/postgres/internal/password"
	"github.com/aiondb/aiondb-ha/postgres/internal/primary"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/replica"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

var (
	_ failover.Database          = (*DB)(nil)
	_ failover.Configurable      = (*DB)(nil)
	_ failover.Drainer           = (*DB)(nil)
	_ failover.QuorumPreparer    = (*DB)(nil)
	_ failover.Identifier        = (*DB)(nil)
	_ failover.Discarder         = (*DB)(nil)
	_ failover.Rewinder          = (*DB)(nil)
	_ failover.ConditionReporter = (*DB)(nil)
	_ failover.DistanceAware     = (*DB)(nil)
	_ failover.LogKeeper         = (*DB)(nil)
	_ failover.Readable          = (*DB)(nil)
	_ upgrade.Engine             = (*DB)(nil)
)

// DB is the PostgreSQL server of one node. It is safe for concurrent use.
type DB struct {
	role       *role.State
	server     *process.Server
	peers      *session.Peers
	quick      *session.Session // for queries that take no time
	chores     *session.Session // for checkpoints and slots
	relay      *stream.Relay
	spares     *stream.Spares
	usher      *stream.Usher
	orders     *files.Socket
	configurer *conf.Configurer
	applier    *conf.Applier
	password   *password.Keeper
	store      *data.Store
	locator    *data.Locator
	archive    *archive.Keeper
	monitor    *health.Monitor
	reviewer   *health.Reviewer
	portWatch  *health.PortWatch
	databases  *health.Databases
	updates    *process.UpdateWatch
	follower   *replica.Follower
	mover      *replica.Mover
	owner      *primary.Owner
	handover   *primary.Handover
	gate       *primary.Gate
	operations operations
	upgrader   *major.Upgrader
	forwarder  *process.Forwarder // nil without Config.ForwardLog

	running sync.WaitGroup
	closing sync.Once
}

// Open prepares the server of a node and starts it as a replica, if there is data. The data
// is created at the first promotion in a new cluster, or else copied from the primary.
func Open(ctx context.Context, cfg Config) (*DB, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	home, err := newHome(cfg)
	if err != nil {
		return nil, err
	}
	if cfg.lacksGuard() { // the node votes, and its server starts when the module is back
		if home.Guard = home.Programs().UsualGuard(); cfg.LeaseFile == "" {
			return nil, fmt.Errorf("the node in %s has run with aiondb_guard: set Guard and LeaseFile, or WithoutGuard to "+
				"give the guard up", cfg.Dir)
		}
	}
	db := &DB{peers: &session.Peers{Home: home, DialNode: cfg.DialNode, Trusted: cfg.TrustListener}}
	db.server = &process.Server{Home: home, Exited: db.exited}
	db.server.Host, db.server.Port, _ = splitAddr(cfg.Addr) // it is valid
	service := &stream.Service{Path: filepath.Join(home.Path(process.RelayDir), process.ServiceFile),
		Owner: home.Account(), Relay: replica.RelayRoute(home)}
	if err := db.prepare(ctx, cfg, service); err != nil {
		return nil, fmt.Errorf("prepare PostgreSQL in %s: %w", cfg.Dir, err)
	}
	if db.orders, err = home.Account().OpenSocket(pgwire.SocketPath(home.Path(process.RelayDir), orderPort)); err != nil {
		db.relay.Close()
		return nil, err
	}
	db.furnish(cfg, service)
	if cfg.ForwardLog {
		db.forwarder = process.NewForwarder(home.Path(process.LogFile), home.Log.Named("server"))
		db.every(pace.PollSlow, db.forwarder.Forward)
	}
	if cfg.Passwords != nil {
		db.password.Begin(db.store.Look().Restored())
		db.every(pace.PollSlow, db.password.Tend)
	}
	db.running.Go(db.serveOrders)
	db.running.Go(db.follower.Run)
	db.running.Go(db.applier.Run)
	db.running.Go(db.gate.Run)
	db.running.Go(db.databases.Run)
	db.every(pace.Poll, db.monitor.Sample)
	db.every(pace.Poll, db.monitor.BreakDeadlock)
	db.every(pace.Poll, db.mover.Tend)
	db.every(health.PingEvery, db.monitor.Ping)
	db.every(pace.PollSlow, db.reviewer.Review)
	db.every(pace.PollSlow, db.owner.Slots.Announce)
	db.every(pace.Poll, db.owner.Slots.Count)
	db.every(pace.PollSlow, db.monitor.CheckRoom)
	db.every(pace.PollSlow, db.monitor.CheckFiles)
	db.every(pace.PollSlow, db.monitor.WatchReceiver)
	db.every(pace.PollSlow, db.operations.backups.Look)
	db.every(2*pace.PollSlow, db.portWatch.Check)
	db.every(2*pace.PollSlow, db.updates.Check)
	db.running.Go(db.archive.Run)
	return db, nil
}

// prepare makes the files and the relay, and finds out what state the data is in.
func (db *DB) prepare(ctx context.Context, cfg Config, service *stream.Service) (err error) {
	s := db.server
	if cfg.Passwords != nil {
		cfg.Password = cfg.Passwords()[0]
	}
	if err := s.Make(cfg.Password); err != nil {
		return err
	}
	if err := noteGuard(s.Home); err != nil { // a full disk must not keep the node from starting
		s.Log.Warn("cannot record whether this node has aiondb_guard", "error", err)
	}
	if err := errors.Join(s.Load(process.QuorumFile, &cfg.Quorum), s.StopLeftover(), major.Repair(s)); err != nil {
		return err
	}
	if db.store, err = data.Open(ctx, s, cfg.Adopt, cfg.InitOptions); err != nil {
		return err
	}
	if err := cmp.Or(db.store.NoteRestore(cfg.Quorum), s.CheckAddr(ctx)); err != nil {
		return err
	}
	db.role = role.New(cfg.Quorum)
	if control, err := wal.ReadControlHead(s.Data()); err == nil && !control.Clean() {
		db.role.Update(func(cur *role.Standing) { cur.Crash = errors.New("PostgreSQL was not shut down") })
	}
	data.HintAtWALSize(s.Home)
	db.spares = stream.NewSpares(db.peers.Dial, &s.Distances)
	upstream := stream.Upstream{Dial: db.spares.Dial, Distances: &s.Distances, Trusted: cfg.TrustListener,
		Own: data.OwnWAL{Role: db.role, Store: db.store}}
	db.relay, err = stream.OpenRelay(pgwire.SocketPath(s.Path(process.RelayDir), process.RelayPort), service, upstream,
		db.store.Receivers)
	return err
}

// furnish gives each room what it needs of those below it, and opens the server to other nodes.
func (db *DB) furnish(cfg Config, service *stream.Service) {
	r, s, store, relay, peers := db.role, db.server, db.store, db.relay, db.peers
	access := &conf.Access{Server: s, Trusted: cfg.TrustListener, Certificate: cfg.Certificate}
	quick, chores := session.New(r.Life, s, access.Refused), session.New(r.Life, s, access.Refused)
	db.quick, db.chores, db.configurer = quick, chores, &conf.Configurer{Home: s.Home, Access: access}
	db.applier = &conf.Applier{Role: r, Server: s, Configurer: db.configurer, Chores: chores, Wake: role.NewBell()}
	db.password = &password.Keeper{Role: r, Server: s, Access: access, Apply: db.applier.Wake, Quick: quick,
		Chores: chores, Accepted: cfg.Passwords}

	tenure := &data.Tenure{Home: s.Home, WAL: store.WAL}
	tenure.Withheld.Store(files.Exists(s.Path(conf.UnconfirmedFile)))
	starter := &data.Starter{Server: s, Store: store, Tenure: tenure, Configurer: db.configurer, Service: service,
		Ushered: cfg.Listener != nil}
	db.locator = &data.Locator{Role: r, Server: s, Store: store, Relay: relay, Quick: quick}
	db.archive = archive.New(db.locator, peers, chores)

	slots := &primary.Slots{Role: r, Server: s, Peers: peers, Chores: chores, Unarchived: db.archive.Retains,
		OrderCopies: func(ctx context.Context, id protocol.NodeID) error {
			return db.routeOrder(ctx, newOrder(slotsOrder, id))
		}}
	db.reviewer = &health.Reviewer{Role: r, Server: s, WAL: store.WAL, RepairRelay: db.repairRelay,
		Peers: peers, Quick: quick, Chores: chores, TendSlots: slots.Tend}
	db.gate = &primary.Gate{Role: r, Server: s, Quick: quick}
	db.monitor = &health.Monitor{Role: r, Server: s, Store: store, Tenure: tenure, Relay: relay, Quick: quick,
		Delayed: &db.reviewer.Delayed}
	db.portWatch = &health.PortWatch{Role: r, Monitor: db.monitor}
	db.databases = &health.Databases{Role: r, Server: s, Peers: peers, Chores: chores}
	db.updates = &process.UpdateWatch{Server: s}

	db.follower = &replica.Follower{Role: r, Server: s, Store: store, Starter: starter, Tenure: tenure,
		Archive: db.archive, Relay: relay, RepairRelay: db.repairRelay, Peers: peers, Quick: quick, Chores: chores,
		Vitals: &db.monitor.Vitals, Delayed: &db.reviewer.Delayed}
	db.mover = &replica.Mover{Role: r, Server: s, Store: store, Relay: relay, Spares: db.spares, Peers: peers,
		Quick: quick, Vitals: &db.monitor.Vitals, Delayed: &db.reviewer.Delayed, Renewed: &db.password.Renewed}

	streams := &primary.Streams{Role: r, Server: s, Quick: quick, Vitals: &db.monitor.Vitals}
	db.owner = &primary.Owner{Role: r, Server: s, Store: store, Starter: starter, Locator: db.locator, Tenure: tenure,
		Relay: relay, Quick: quick, Chores: chores, Vitals: &db.monitor.Vitals, Slots: slots,
		Promoted: db.applier.Wake, Go: db.running.Go}
	db.handover = &primary.Handover{Role: r, Server: s, Starter: starter, Quick: quick, Chores: chores, Owner: db.owner,
		Slots: slots}
	db.operations = operations{r, db.reviewer, db.handover, db.follower, new(atomic.Int32),
		&health.BackupWatch{Role: r, Quick: quick}, inheritance{s.Home}}
	db.upgrader = &major.Upgrader{Role: r, Server: s, Store: store, Archive: db.archive, Owner: db.owner, Peers: peers,
		Chores: chores}

	host := stream.Host{Ready: s.Ready, Observe: streams.Observe, EndSenders: streams.EndSenders,
		Login:  db.archive.WithPartialFiles(access.Login),
		Remind: streams.Remind, Distances: &s.Distances,
		Promoting: func() bool { now := r.Look(); return now.Primacy != nil && now.Phase == role.Promoting },
		Starting:  func() bool { now := r.Look(); return now.Primacy != nil && now.Phase != role.HandingOver },
		Sealed:    db.upgrader.Sealed,
		Logger:    s.Log}
	if cfg.TrustListener {
		host.Obey, host.Parcel = db.obey, db.upgrader.Manifest
	}
	db.usher = stream.OpenUsher(cfg.Listener, host)
	db.handover.Usher, db.monitor.Usher = db.usher, db.usher // a replica uses neither
	db.password.Seated = db.usher.Seated
}

// repairRelay makes the directory of the relay again, with what is in it, if somebody has removed or changed it.
func (db *DB) repairRelay() error {
	return cmp.Or(db.server.Account().KeepPrivate(db.server.Path(process.RelayDir)), db.relay.Repair(), db.orders.Repair())
}

// Close shuts the server down and waits for all goroutines.
func (db *DB) Close() (err error) {
	db.closing.Do(func() {
		db.role.Close()
		now := db.role.Look()
		if now.Primacy == nil && now.Led != 0 {
			db.owner.Settle(now.Led)
		} else if !db.server.Stop(process.FastShutdown, pace.Patience) {
			db.server.Log.Warn("PostgreSQL did not shut down in time, and was stopped at once", "limit", pace.Patience)
		}
		db.usher.Close() // the server has sent all WAL
		db.relay.Close()
		db.spares.Close()
		db.running.Wait()
		if db.forwarder != nil {
			db.forwarder.Flush()
		}
		db.quick.Close()
		db.chores.Close()
		if err = db.server.StopLeftover(); err == nil { // a backend outlives a killed postmaster, and may make a slot
			from, unarchived := db.archive.Retains() // one segment is on its way at any time
			err = data.RemoveMemberSlots(db.server.Home, from == 0 || unarchived > 1)
		}
	})
	return err
}

// exited handles the end of the server. err is nil if this node has stopped it.
func (db *DB) exited(err error) {
	db.relay.Reset()
	db.store.NotePromotionByHand()
	if err == nil || db.role.Life.Err() != nil {
		return
	}
	err = conf.Redact(err, db.server.Data(), nil)
	if p := db.server.Current(); p != nil {
		db.configurer.NoteExit(p.Launch, err)
	}
	var before role.Standing
	db.role.Update(func(cur *role.Standing) {
		before, cur.Crash, cur.Led = *cur, err, 0
		if cur.Phase != role.Promoting { // Promote handles that itself
			cur.Primacy = nil
		}
	})
	if before.Crash == nil { // the follower reports a server that does not start
		db.server.Log.Error(err.Error())
	}
	if before.Primacy != nil && before.Phase != role.Promoting {
		before.Primacy.End()
		before.Primacy.Fail(err)
	}
	db.role.Wake.Ring()
}

// every starts a task that calls f at an interval until the database is closed.
func (db *DB) every(interval time.Duration, f func(context.Context)) {
	db.running.Go(func() {
		for err := error(nil); err == nil; err = role.Sleep(db.role.Life, pace.Next(db.server.Node, interval)) {
			f(db.role.Life)
		}
	})
}
