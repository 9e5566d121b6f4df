package postgres

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/durable"
)

const (
	dataDir    = "data"
	relayDir   = "r" // short, because the path of a socket is limited
	logFile    = "postgresql.log"
	passFile   = "password"
	quorumFile = "quorum"

	// relayPort is part of the name of the relay's socket. No port is used.
	relayPort = 1

	// Files of PostgreSQL in dataDir.
	pidFile     = "postmaster.pid"
	standbyFile = "standby.signal"
	promoteFile = "promote"
	labelFile   = "backup_label"
)

// server is a PostgreSQL server of this machine: its files and its process. Only one
// goroutine at a time may start it.
type server struct {
	cfg          Config
	account      account
	major, minor int
	host         string
	port         int

	exited func(error) // called when the server has ended, with nil after stop; may lock

	controls, settings memo

	access   sync.Mutex // held while the rules for authentication are edited
	repaired time.Time

	restoring sync.Mutex // see restorePartials

	sent atomic.Int64 // bytes that other nodes have taken from the server, through the gate

	mu      sync.Mutex
	process *process // nil: it does not run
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
	if s.major, s.minor, err = version(cfg.Bin); err != nil {
		return nil, err
	}
	s.account, err = findAccount(cfg.User)
	return s, err
}

func (s *server) dataPath(name string) string { return filepath.Join(s.cfg.Dir, dataDir, name) }

// hasData reports whether there is a database.
func (s *server) hasData() bool { return exists(s.dataPath("PG_VERSION")) }

// wal returns pg_wal for work on its history files. Segments need openWALDir.
func (s *server) wal() walDir { return walDir{path: s.dataPath("pg_wal"), owner: s.account} }

func (s *server) path(name string) string { return filepath.Join(s.cfg.Dir, name) }

// command returns a program of PostgreSQL that runs as the server's user.
func (s *server) command(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, filepath.Join(s.cfg.Bin, name), args...)
	cmd.Dir = "/" // the user may not be able to enter the directory of this process
	cmd.Env = environment(os.Environ(), s.account)
	// Programs such as initdb start others, which must end with them.
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: s.account.credential(), Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = killAfter
	endWithNode(cmd.SysProcAttr, syscall.SIGKILL)
	return cmd
}

// run runs a program to its end. The error has what it said.
func (s *server) run(ctx context.Context, name string, args ...string) (string, error) {
	out, err := s.command(ctx, name, args...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w", name, commandError(out, err))
	}
	return string(out), nil
}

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

// maxComplaintLines is how many of a program's last lines an error quotes. The cause is seldom the last.
const maxComplaintLines = 4

// commandError adds the last lines that a program wrote to its error.
func commandError(out []byte, err error) error {
	var exit *exec.ExitError
	if errors.As(err, &exit) && len(exit.Stderr) > 0 {
		out = exit.Stderr
	}
	lines := strings.FieldsFunc(string(out), func(r rune) bool { return r == '\n' || r == '\r' })
	if len(lines) == 0 {
		return err
	}
	return fmt.Errorf("%w: %s", err, strings.Join(lines[max(len(lines)-maxComplaintLines, 0):], "; "))
}

// environment returns the variables for PostgreSQL's programs, and so for archive_command. They are those
// of the node, without its secrets, its link to systemd, and what would redirect or translate a program.
func environment(own []string, a account) []string {
	withheld := []string{"AIONDB_", "PG", "LC_", "LANG", "NOTIFY_SOCKET=", "WATCHDOG_", "LISTEN_",
		"CREDENTIALS_DIRECTORY="}
	env := slices.DeleteFunc(slices.Clone(own), func(variable string) bool {
		has := func(prefix string) bool { return strings.HasPrefix(variable, prefix) }
		return slices.ContainsFunc(withheld, has) && !has("PGBACKREST_") && !has("PG_OOM_")
	})
	// Of two values, the last one counts.
	return append(env, "LC_ALL=C", "TZ=UTC", "HOME="+a.home, "USER="+a.name, "LOGNAME="+a.name)
}

// makeHome creates the directories and the password file of a server.
func (s *server) makeHome() error {
	if err := s.account.checkParents(s.cfg.Dir); err != nil {
		return err
	}
	for _, dir := range []string{s.cfg.Dir, s.path(relayDir)} {
		if err := s.account.makeDir(dir); err != nil {
			return err
		}
	}
	// The sockets there lead to the primary without a password. A volume manager may have opened the directory.
	if err := os.Chmod(s.path(relayDir), 0o700); err != nil { //nolint:gosec // a directory
		return err
	}
	if s.cfg.Guard != "" { // the server must be able to read it
		if err := s.account.own(s.cfg.LeaseFile); err != nil {
			return err
		}
	}
	if exists(s.path(passFile)) {
		return nil
	}
	line := fmt.Sprintf("*:*:*:%s:%s\n", replicationRole, s.cfg.Password.Bytes())
	return errors.Join(s.account.writeFile(s.path(passFile), []byte(line)), durable.Sync(filepath.Dir(s.cfg.Dir)))
}

// checkVersion rejects a data directory that the programs cannot run.
func (s *server) checkVersion(dir string) error {
	has, err := os.ReadFile(filepath.Join(dir, "PG_VERSION"))
	if err != nil {
		return fmt.Errorf("this is no data directory of PostgreSQL: %w", err)
	}
	if data := strings.TrimSpace(string(has)); data != strconv.Itoa(s.major) {
		return fmt.Errorf("the data has version %s, and the programs in %s have version %d: name those of the same "+
			"version with --pg-bin", data, s.cfg.Bin, s.major)
	}
	return nil
}
