package postgres

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
)

const (
	dataDir    = "data"
	relayDir   = "r" // short, because the path of a socket is limited
	logFile    = "postgresql.log"
	passFile   = "password"
	quorumFile = "quorum"
	// serviceFile, in relayDir, tells the WAL receiver where to connect.
	serviceFile = "service"

	// relayPort is part of the name of the relay's socket. No port is used.
	relayPort = 1

	// Files of PostgreSQL in dataDir.
	standbyFile = "standby.signal"
	labelFile   = "backup_label"
)

// server is a PostgreSQL server of this machine: its files and its process. Only one
// goroutine at a time may start it.
type server struct {
	cfg        Config
	account    files.Account
	programs   process.Programs
	configurer *configurer
	service    *stream.Service
	postmaster *process.Supervisor[launch]
	host       string
	port       int

	withheld atomic.Bool // the unconfirmedFile exists
	controls memo
	showing  sync.Mutex // see showOnce

	access   sync.Mutex // held while the rules for authentication are edited
	repaired time.Time

	restoring sync.Mutex // see restorePartialFiles
}

// newServer finds the programs and the user of a server. It changes nothing.
func newServer(cfg Config) (s *server, err error) {
	if cfg.Logger == nil {
		cfg.Logger = hclog.NewNullLogger()
	}
	if cfg.Bin == "" {
		if cfg.Bin, err = FindBin(); err != nil {
			return nil, err
		}
	} else if err := checkBin(cfg.Bin); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotInstalled, err)
	}
	if cfg.Bin, err = filepath.Abs(cfg.Bin); err != nil {
		return nil, err
	}
	s = &server{cfg: cfg}
	if s.programs.Major, s.programs.Minor, err = process.Version(cfg.Bin); err != nil {
		return nil, err
	}
	s.account, err = files.FindAccount(cfg.User, DefaultUser)
	s.programs.Bin, s.programs.Account = cfg.Bin, s.account
	s.configurer = &configurer{server: s}
	s.service = &stream.Service{Path: filepath.Join(s.path(relayDir), serviceFile), Owner: s.account,
		Relay: s.relayRoute()}
	s.postmaster = &process.Supervisor[launch]{Data: s.path(dataDir), Log: s.path(logFile)}
	return s, err
}

func (s *server) dataPath(name string) string { return filepath.Join(s.cfg.Dir, dataDir, name) }

// hasData reports whether there is a database.
func (s *server) hasData() bool { return files.Exists(s.dataPath("PG_VERSION")) }

// wal returns pg_wal for work on its history files. Segments need openWALDir.
func (s *server) wal() wal.Dir { return wal.Dir{Path: s.dataPath("pg_wal"), Owner: s.account} }

func (s *server) path(name string) string { return filepath.Join(s.cfg.Dir, name) }

// checkAddr fails if the server cannot listen on its address. The server itself would say so only
// in its log, and perhaps much later, when there is data.
func (s *server) checkAddr(ctx context.Context) error {
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", s.cfg.Addr)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrAddress, err)
	}
	return l.Close()
}

// makeHome creates the directories and the password file of a server.
func (s *server) makeHome() error {
	if err := s.account.CheckParents(s.cfg.Dir); err != nil {
		return err
	}
	if err := s.account.MakeDir(s.cfg.Dir); err != nil {
		return err
	}
	// The sockets there lead to the primary without a password. A volume manager may have opened the directory.
	if err := s.account.KeepPrivate(s.path(relayDir)); err != nil {
		return err
	}
	if s.cfg.Guard != "" { // the server must be able to read it
		if err := s.account.Own(s.cfg.LeaseFile); err != nil {
			return err
		}
	}
	if files.Exists(s.path(passFile)) {
		return nil
	}
	line := fmt.Sprintf("*:*:*:%s:%s\n", replicationRole, s.cfg.Password.Bytes())
	return errors.Join(s.account.WriteFile(s.path(passFile), []byte(line)), durable.Sync(filepath.Dir(s.cfg.Dir)))
}

// checkVersion rejects a data directory that the programs cannot run.
func (s *server) checkVersion(dir string) error {
	has, err := os.ReadFile(filepath.Join(dir, "PG_VERSION"))
	if err != nil {
		return fmt.Errorf("this is no data directory of PostgreSQL: %w", err)
	}
	if data := strings.TrimSpace(string(has)); data != strconv.Itoa(s.programs.Major) {
		return fmt.Errorf("the data has version %s, and the programs in %s have version %d: name those of the same "+
			"version with --pg-bin", data, s.cfg.Bin, s.programs.Major)
	}
	return nil
}

// load reads a JSON file of the node. If there is none, value stays as it is.
func (s *server) load(name string, value any) error {
	text, err := os.ReadFile(s.path(name))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(text, value)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", s.path(name), err)
	}
	return nil
}

// save replaces a JSON file of the node durably, unless it has that value.
func (s *server) save(name string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	if saved, err := os.ReadFile(s.path(name)); err == nil && bytes.Equal(saved, text) {
		return nil
	}
	return s.account.WriteFile(s.path(name), text)
}

// names returns the names of the WAL senders that the running server counts.
func (s *server) names() stream.Names {
	if p := s.postmaster.Current(); p != nil {
		return p.Launch.names
	}
	return stream.Names{}
}
