package aiondb

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Names in Config.Dir.
const (
	serverName     = "server"      // the data directory of the primary's server
	checkpointName = ".checkpoint" // that of a server which makes a snapshot
	// startingName exists while a server starts inside the node's process.
	startingName = ".starting"
)

// lockoutsName is the file with the wrong passwords in the data directory of a server.
const lockoutsName = "security/auth_lockout_state.tsv"

// server is the server of a primary. It outlives its epoch until another node is primary, because the same node
// often wins the next one: when the voters change, for example.
type server struct {
	*process
	control *control
	tail    *mirror.Tail
	epoch   protocol.Epoch // the last one in which it has served

	attached bool
	prepared bool
	warning  string
}

// launch starts a server on the committed files. It does not wait for the server's recovery.
func (db *DB) launch(ctx context.Context) (*server, error) {
	login, dir := db.mirror.Summary().Login, filepath.Join(db.cfg.Dir, serverName)
	if db.cfg.Host != nil {
		if err := db.rehearse(ctx, dir, login); err != nil {
			return nil, err
		}
	}
	tail, err := db.mirror.Stage(dir)
	if err != nil {
		return nil, err
	}
	// A server that was killed during a login leaves this lock, and the next one would refuse every login.
	lockouts := cmp.Or(db.env["AIONDB_SECURITY_AUTH_LOCKOUT_STATE_PATH"], filepath.Join(dir, lockoutsName))
	if err := os.Remove(lockouts + ".lock"); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var p *process
	if db.cfg.Host != nil {
		p, err = db.host(dir, login)
	} else {
		p, err = spawn(db.cfg.Bin, db.env, dir, login, db.logger.Named("server"))
	}
	if err != nil {
		return nil, err
	}
	return &server{process: p, tail: tail, control: &control{addr: p.addr, login: login}}, nil
}

// rehearse starts the server in a child process first if its last start has ended the node's process. So a server
// that cannot start does not keep its node from voting and from telling why.
func (db *DB) rehearse(ctx context.Context, dir string, login mirror.Login) error {
	if !exists(filepath.Join(db.cfg.Dir, startingName)) {
		return nil
	}
	if _, err := db.mirror.Stage(dir); err != nil {
		return err
	}
	p, err := spawn(db.cfg.Bin, db.env, dir, login, hclog.NewNullLogger())
	if err != nil {
		return err
	}
	defer p.stop()
	conn, err := p.await(ctx)
	if err != nil {
		return err
	}
	return conn.Close()
}

// host starts the server inside this process.
func (db *DB) host(dir string, login mirror.Login) (*process, error) {
	addr, err := privateAddr()
	if err == nil {
		err = os.WriteFile(filepath.Join(db.cfg.Dir, startingName), nil, 0o600)
	}
	if err != nil {
		return nil, err
	}
	db.hosted = true
	db.cfg.Host.Run(db.env.forServer(dir, addr, login))
	return &process{addr: addr, alive: context.Background(), stop: func() {}}, nil
}

// prepare waits for the server's recovery, and does what must precede the first client. If ctx ends, a later call
// continues.
func (db *DB) prepare(ctx context.Context, s *server) (err error) {
	if !s.attached {
		if s.control.first, err = s.await(ctx); err != nil {
			return err
		}
		_ = os.Remove(filepath.Join(db.cfg.Dir, startingName)) // if it stays, the next start is rehearsed
		if err := s.tail.Attach(); err != nil {
			return err
		}
		s.attached = true
	}
	if s.prepared {
		return nil
	}
	if s.warning, err = s.control.createUser(ctx, db.env); err != nil {
		return err
	}
	if db.room() != full {
		err = s.control.advanceSequences(ctx, db.logger)
	}
	s.prepared = err == nil
	return err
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
	if err := mirror.Unstage(filepath.Join(db.cfg.Dir, serverName)); err != nil {
		db.logger.Warn("cannot remove the working files of the server", "error", err)
	}
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
