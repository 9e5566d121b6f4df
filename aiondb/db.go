package aiondb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/aiondb/internal/gate"
	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/clock"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/replog"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// compactBytes is the least growth of the replicated log between two of its compactions.
	compactBytes = 4 << 20
	// restartDelay lets a former primary answer the request for a switchover before its Host restarts.
	restartDelay = 200 * time.Millisecond
)

var (
	_ failover.Database          = (*DB)(nil)
	_ failover.Drainer           = (*DB)(nil)
	_ failover.WriteWatcher      = (*DB)(nil)
	_ failover.ConditionReporter = (*DB)(nil)
	_ failover.Identifier        = (*DB)(nil)
	_ failover.Discarder         = (*DB)(nil)
	_ failover.DistanceAware     = (*DB)(nil)
)

// DB is the AionDB database of one node. It is safe for concurrent use.
type DB struct {
	cfg        Config
	env        environment
	tls        *certificates
	requireTLS bool
	logger     hclog.Logger
	log        *replog.DB
	mirror     *mirror.Mirror
	standby    *standby
	traffic    gate.Traffic
	program    program

	tenure atomic.Pointer[tenure] // nil on a standby

	fullSince atomic.Pointer[time.Time] // nil while the disk has space

	hasServer atomic.Bool // server is set, or one runs in this process
	unproven  atomic.Bool // only a trial start can show that a server starts from the mirror
	aside     sync.Mutex  // held while a second server runs, so that there is no third

	way     wayOut
	changes atomic.Uint64 // counts the rounds of this node that call for a trial

	changed, startFailure, checkpointFailure, sizeWarning, portFailure note
	adopted                                                            note // the warning of an adoption by this process
	catalogWarning                                                     note
	lastFailure                                                        note // see failureName

	// roles is held while the role changes. A tenure that runs owns server and hosted.
	roles           sync.Mutex
	server          *server
	hosted          bool // a server has started in this process
	restart         *time.Timer
	stopMaintenance func()
}

// Open opens the database in cfg.Dir as a standby. It does not wait for a server.
func Open(cfg Config) (_ *DB, err error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if cfg.Bin, err = FindBin(cfg.Bin); err != nil {
		return nil, err
	}
	cfg.Dir, cfg.maxLogBytes = resolve(cfg.Dir), cmp.Or(cfg.maxLogBytes, maxLogBytes)
	db := &DB{cfg: cfg, env: parseEnvironment(cfg.Environ), mirror: mirror.New(cfg.Dir),
		logger: cmp.Or(cfg.Logger, hclog.NewNullLogger())}
	if db.tls, db.requireTLS, err = db.env.clientTLS(cfg.Addr, cfg.Certificate); err != nil {
		return nil, err
	}
	if err := errors.Join(checkNotReleased(cfg.Dir), checkOwnDirectory(cfg.Dir)); err != nil {
		return nil, err
	}
	if err := db.adopt(); err != nil {
		return nil, err
	}
	db.mirror.Uncorrected = cfg.uncorrected
	db.log, err = replog.Open(replog.Config{
		Dir: cfg.Dir, NodeID: cfg.NodeID, Machine: db.mirror, Listener: cfg.Listener, Dial: db.dial,
		Logger: db.logger.Named("log"), Clock: clock.Boot, PeerTimeout: 2 * pace.Near.Answer(), SendEarly: true,
		CompactBytes: min(compactBytes, cmp.Or(cfg.CheckpointBytes, compactBytes)),
		Alerted:      func() { db.way.alerted.Store(true) },
	})
	if err != nil {
		return nil, err
	}
	left, _ := fs.Glob(os.DirFS(cfg.Dir), standbyPrefix+"*") // the pattern is valid
	for _, name := range append(left, serverName) {
		db.removeWorkingFiles(filepath.Join(cfg.Dir, name))
	}
	keepToolsOut(cfg.Dir)
	db.standby = &standby{db: db}
	db.unproven.Store(cfg.ColdStandby)
	db.startMaintenance()
	return db, nil
}

// dial connects to a primary, whose ID is its address for the log.
func (db *DB) dial(ctx context.Context, addr string) (net.Conn, error) {
	id, err := protocol.ParseNodeID(addr)
	if err != nil {
		return nil, err
	}
	return db.cfg.DialNode(ctx, id)
}

func (db *DB) startMaintenance() {
	ctx, cancel := context.WithCancel(context.Background())
	var tasks sync.WaitGroup
	tasks.Go(func() { db.makeCheckpoints(ctx) })
	tasks.Go(func() { every(ctx, pace.PollSlow, db.inspect) })
	tasks.Go(func() { db.makeTrialStarts(ctx) })
	tasks.Go(func() { db.standby.run(ctx) })
	tasks.Go(func() { every(ctx, maintenanceInterval, db.retire) })
	tasks.Go(func() { every(ctx, pace.PollSlow, db.checkEntrance) })
	tasks.Go(func() { db.scrub(ctx) })
	tasks.Go(func() { db.program.watch(ctx, db.cfg.Bin) })
	tasks.Go(func() { every(ctx, pace.PollSlow, db.noteCurrent) })
	tasks.Go(func() { every(ctx, maintenanceInterval, db.watchSpace) })
	db.stopMaintenance = func() { cancel(); tasks.Wait() }
}

// Close ends the server and closes the files. Close the node first.
func (db *DB) Close() error {
	db.roles.Lock()
	defer db.roles.Unlock()
	db.endTenure()
	db.dropServer()
	db.stopMaintenance()
	if db.restart != nil {
		db.restart.Stop()
	}
	return db.log.Close()
}

// End returns the position of the stopped database in dir.
func End(dir string) (protocol.Position, error) { return mirror.End(dir) }

// Position implements failover.Database. LSNs count the records of the replicated log, not those of the server.
func (db *DB) Position(ctx context.Context) (protocol.Position, error) {
	if changed := db.changed.Load(); changed != "" {
		return protocol.Position{}, errors.New(changed)
	}
	return db.log.Position(ctx)
}

// Fence implements failover.Database.
func (db *DB) Fence(ctx context.Context, epoch protocol.Epoch) error {
	if t := db.tenure.Load(); t != nil && t.Epoch < epoch {
		t.end(errDeposed)
	}
	return db.log.Fence(ctx, epoch)
}

// Promote implements failover.Database. It returns when clients can connect. They wait until the standbys follow
// and the server has started, which Condition reports.
func (db *DB) Promote(ctx context.Context, p failover.Promotion) error {
	db.roles.Lock()
	defer db.roles.Unlock()
	if t := db.tenure.Load(); t != nil && t.Epoch == p.Epoch {
		return nil
	}
	db.endTenure()
	if _, err := db.Position(ctx); err != nil {
		return err
	}
	if db.dropOldServer(); db.restartHost(0) {
		return errHostHasOldData
	}
	l, err := db.listen(ctx)
	if err != nil {
		return fmt.Errorf("open the port for SQL clients: %w", err)
	}
	if err := db.log.Promote(ctx, p); err != nil {
		return errors.Join(err, l.Close())
	}
	notePrimary(db.cfg.Dir, p.Epoch)
	t := db.newTenure(p)
	db.tenure.Store(t)
	go t.run(l)
	return nil
}

// listen opens the port for clients. A child that is being started has the last listener until it runs its program.
func (db *DB) listen(ctx context.Context) (net.Listener, error) {
	const attempts = 10
	for i := 1; ; i++ {
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", db.cfg.Addr)
		if i == attempts || !errors.Is(err, syscall.EADDRINUSE) {
			return l, err
		}
		time.Sleep(pace.PollBusy)
	}
}

// Demote implements failover.Database. It closes the gate. The server runs until that of another node has started.
func (db *DB) Demote(ctx context.Context, d failover.Demotion) error {
	db.roles.Lock()
	defer db.roles.Unlock()
	db.endTenure()
	d.Address = d.Primary.String()
	err := db.log.Demote(ctx, d)
	if d.Established {
		db.restartHost(restartDelay)
	} else {
		db.restartHost(db.log.Distance().Work()) // its successor may need it for a quorum
	}
	return err
}

// retire ends the server of a former primary when it has old data.
func (db *DB) retire() {
	if !db.hasServer.Load() || !db.roles.TryLock() {
		return
	}
	defer db.roles.Unlock()
	if db.tenure.Load() != nil || db.server == nil {
		return
	}
	if db.dropOldServer(); db.server == nil {
		db.restartHost(restartDelay)
	}
}

// endTenure closes the gate and waits for the tenure. The caller holds roles.
func (db *DB) endTenure() {
	if t := db.tenure.Load(); t != nil {
		t.end(errDeposed)
		<-t.done
		db.tenure.Store(nil)
	}
}

// restartHost reports whether this process has a server that was given up, and restarts it then after a delay. The
// caller holds roles.
func (db *DB) restartHost(delay time.Duration) bool {
	if !db.hosted || db.server != nil {
		return false
	}
	if db.restart != nil {
		db.restart.Stop()
	}
	db.restart = time.AfterFunc(delay, db.cfg.Host.Restart)
	return true
}

// WriteInFlight implements failover.WriteWatcher.
func (db *DB) WriteInFlight() time.Time {
	if since := db.fullSince.Load(); since != nil {
		return *since
	}
	return db.log.WriteInFlight()
}

// Contents implements failover.Identifier.
func (db *DB) Contents() failover.Contents { return db.log.Contents() }

// Discard implements failover.Discarder. It renames Config.Dir.
func (db *DB) Discard(ctx context.Context) error {
	db.roles.Lock()
	defer db.roles.Unlock()
	if db.tenure.Load() != nil {
		return errors.New("a primary keeps its data")
	}
	db.dropServer()
	db.stopMaintenance()
	defer db.startMaintenance()
	defer db.inspect()
	return db.log.Discard(ctx)
}
