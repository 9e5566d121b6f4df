package aiondb

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/aiondb/internal/gate"
	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Names in Config.Dir.
const (
	serverName     = "server"      // the working directory of the primary's server, and the data directory of a cold one
	checkpointName = ".checkpoint" // the data directory of a server that makes a snapshot or a trial start
	standbyPrefix  = "standby-"    // begins that of a standby server, which it keeps as a primary
	// startingName exists while a server starts inside the node's process.
	startingName = ".starting"
)

// The files with the wrong passwords and with the logins, in serverName.
const (
	lockoutsName = "security/auth_lockout_state.tsv"
	auditName    = "security/auth_audit.log"
)

// errHostHasOldData is the failure of a linked server, which ends only with its process.
var errHostHasOldData = errors.New("the process restarts, because its server has old data")

// server is the server of a primary. It outlives its epoch until another node's server has started. The same node
// often wins the next epoch, and if a successor cannot start, this may be the only server that works.
type server struct {
	*process
	dir     string
	control *control
	tail    *mirror.Tail
	epoch   protocol.Epoch // the last one in which it has served
	forgets sync.Map       // has a key for each kind of object that clients have created and a start forgets

	scheduler *gate.Scheduler // set by attach

	attached bool
	prepared bool
	warning  string
}

func (db *DB) home() string { return filepath.Join(db.cfg.Dir, serverName) }

// startServer returns when db.server has all committed rounds and has finished its recovery. If ctx ends, a later
// call continues.
func (db *DB) startServer(ctx context.Context, epoch protocol.Epoch) error {
	if db.dropOldServer(); db.server == nil && db.hosted {
		return errHostHasOldData
	}
	if db.server == nil {
		// A server that was killed during a login leaves this lock, and the next one would refuse every login.
		if err := os.Remove(db.env.keptIn(db.home())[lockoutsPath] + ".lock"); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := db.standby.promote(ctx, db.keepServer); err != nil {
			return err
		}
	}
	if s := db.server; s != nil {
		s.epoch = epoch
		err := s.attach(ctx)
		if err == nil || ctx.Err() != nil || s.dir == db.home() {
			return err
		}
		db.standby.fail(err) // also if it lacks the node's role, which a cold one creates
		db.dropServer()
	}
	s, err := db.launch(ctx)
	if err != nil {
		return err
	}
	db.keepServer(s)
	s.epoch = epoch
	return s.attach(ctx)
}

func (db *DB) keepServer(s *server) {
	if db.server = s; s.pid != 0 {
		s.notePID(db.home())
	}
	db.hasServer.Store(true)
}

// launch starts a server on the committed files. It does not wait for the server's recovery. After a failed
// start, the server gets only the present rows, and a trial of the mirror follows.
func (db *DB) launch(ctx context.Context) (*server, error) {
	login, dir := db.mirror.Summary().Login, db.home()
	endedProcess := db.cfg.Host != nil && exists(filepath.Join(db.cfg.Dir, startingName))
	var rescue *mirror.Rescue
	if endedProcess || db.startFailure.Load() != "" {
		db.logger.Warn("the last start has failed, so this node replays the log, and gives the server the present rows")
		rescue = &mirror.Rescue{}
		db.way.doubt.Store(true)
	}
	if endedProcess {
		if err := db.rehearse(ctx, dir, login, rescue); err != nil {
			return nil, err
		}
	}
	tail, err := db.mirror.StageWith(dir, rescue)
	if err != nil {
		return nil, err
	}
	var p *process
	if db.cfg.Host != nil {
		p, err = db.host(dir, login)
	} else {
		p, err = spawn(db.cfg.Bin, db.env, dir, dir, login, db.logger.Named("server"))
	}
	if err != nil {
		return nil, err
	}
	return &server{process: p, dir: dir, tail: tail, control: &control{addr: p.addr, login: login}}, nil
}

// rehearse starts the server in a child process first, after a start that has ended the node's process. So a server
// that cannot start does not keep its node from voting and from telling why.
func (db *DB) rehearse(ctx context.Context, dir string, login mirror.Login, rescue *mirror.Rescue) error {
	if _, err := db.mirror.StageWith(dir, rescue); err != nil {
		return err
	}
	p, err := spawn(db.cfg.Bin, db.env, dir, dir, login, hclog.NewNullLogger())
	if err != nil {
		return err
	}
	defer p.stop()
	c := &control{addr: p.addr, login: login}
	defer c.close()
	return p.await(ctx, c)
}

// host starts the server inside this process.
func (db *DB) host(dir string, login mirror.Login) (*process, error) {
	addr, release, err := reservePort()
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(db.cfg.Dir, startingName), nil, 0o600); err != nil {
		release()
		return nil, err
	}
	db.hosted = true
	db.cfg.Host.Run(db.env.forServer(dir, addr, login))
	return &process{addr: addr, alive: context.Background(), stop: release}, nil
}

// attach waits for the server's recovery.
func (s *server) attach(ctx context.Context) (err error) {
	if s.attached {
		return nil
	}
	if filepath.Base(s.dir) != serverName { // a cold start can take its place
		defer s.endIfStalled()()
	}
	if err := s.await(ctx, s.control); err != nil {
		return err
	}
	_ = os.Remove(filepath.Join(filepath.Dir(s.dir), startingName)) // if it stays, the next start is rehearsed
	err = s.tail.Attach()
	s.attached, s.scheduler = err == nil, gate.NewScheduler(s.tail.Reach())
	return err
}

// prepare does what must precede the first client. If ctx ends, a later call continues.
func (s *server) prepare(ctx context.Context, env environment) (err error) {
	if !s.prepared {
		s.warning, err = s.control.createUser(ctx, env)
		s.prepared = err == nil
	}
	return err
}

// dropOldServer ends a server that has died, or that lacks rounds of another primary. No tenure uses it.
func (db *DB) dropOldServer() {
	if s := db.server; s != nil && (db.mirror.WrittenAfter(s.epoch) || s.alive.Err() != nil) {
		db.dropServer()
	}
}

// dropServer ends the server, if there is one. No tenure uses it any more.
func (db *DB) dropServer() {
	s := db.server
	if db.server = nil; s == nil {
		return
	}
	s.stop()
	s.control.close()
	s.tail.Close()
	if db.hosted {
		return // it runs until the process is replaced
	}
	db.removeWorkingFiles(s.dir)
	db.hasServer.Store(false)
}

// removeWorkingFiles removes the database from the data directory of a server that has ended.
func (db *DB) removeWorkingFiles(dir string) {
	remove := os.RemoveAll
	if dir == db.home() {
		remove = mirror.Unstage
	}
	if err := remove(dir); err != nil {
		db.logger.Warn("cannot remove the working files of a server", "error", err)
	}
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
