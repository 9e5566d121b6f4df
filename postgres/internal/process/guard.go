package process

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
)

const (
	// GuardName begins the name of the module in the directory guard. The major version follows, or the number of one
	// minor version: the modules of earlier releases work only with that.
	GuardName = "aiondb_guard-"
	// HadGuardFile exists in the Home of a node that was opened with the guard, until an operator gives the guard up.
	HadGuardFile = "had-guard"
	// guardTrialDir is where a module is tried.
	guardTrialDir = OwnPrefix + "guard-trial"
)

// HadGuard reports whether the node whose Home is dir has run with the guard. Earlier releases have left only the
// command line of their last server.
func HadGuard(dir string) bool {
	line, _ := os.ReadFile(filepath.Join(dir, DataDir, "postmaster.opts")) // there may have been no server
	return files.Exists(filepath.Join(dir, HadGuardFile)) || bytes.Contains(line, []byte(`"aiondb_guard.lease_file=`))
}

// guardPaths returns where the module for these programs may be, the best place first: in dirs, and then where
// packagers put the libraries.
func (in Programs) guardPaths(dirs ...string) (paths []string) {
	for _, dir := range append(dirs, filepath.Join(in.Bin, "../lib"), filepath.Join(in.Bin, "../lib/postgresql")) {
		for _, version := range []int{in.Major, in.Major*10000 + in.Minor} {
			if path := filepath.Join(dir, fmt.Sprintf("%s%d.so", GuardName, version)); !slices.Contains(paths, path) {
				paths = append(paths, path)
			}
		}
	}
	return paths
}

// UsualGuard returns the path that the module for these programs has if it is installed.
func (in Programs) UsualGuard() string { return in.guardPaths()[0] }

// FindGuard returns the module aiondb_guard for these programs, or "".
func (in Programs) FindGuard() string {
	for _, path := range in.guardPaths() {
		if stampOf(path) != (stamp{}) {
			return path
		}
	}
	return ""
}

// InstalledGuard returns the module that a server must load if it starts now: the first one that does not refuse the
// installed programs. It is "" only for a node without the guard. A module with a version in its name stands for those
// of all versions.
func (h *Home) InstalledGuard() (string, error) {
	if versioned, _ := filepath.Match(GuardName+"[0-9]*", filepath.Base(h.Guard)); !versioned { // the pattern is valid
		return h.Guard, nil
	}
	in, err := Find(BinOf(h.Dir, h.Bin))
	if err != nil {
		return "", err
	}
	in.Account = h.Account()
	var refusal string
	for _, in.Guard = range in.guardPaths(filepath.Dir(h.Guard)) {
		if stampOf(in.Guard) == (stamp{}) {
			continue
		}
		why := h.trials.refusal(h, in)
		if why == "" {
			return in.Guard, nil
		}
		refusal = cmp.Or(refusal, fmt.Sprintf("%s does not work (%s)", in.Guard, why))
	}
	return "", GuardError(in, refusal)
}

// GuardError returns the error of a node that needs the guard, and has none for its programs. refusal is what is
// wrong with a module that is installed, or "".
func GuardError(in Programs, refusal string) error {
	return fmt.Errorf("this node starts no server without aiondb_guard, and %s: run `aiondb-ha postgres install-guard "+
		"--pg-bin %s`, or restart the node with pg_without_guard to give the guard up",
		cmp.Or(refusal, fmt.Sprintf("PostgreSQL %d.%d has no such module", in.Major, in.Minor)),
		files.ShellWord(in.Bin))
}

// guardTrials has the last trial of each module. A failover may wait for a start of the server.
type guardTrials struct {
	mu   sync.Mutex // held during a trial
	last map[string]guardTrial
}

type guardTrial struct {
	of      build
	at      time.Time
	passed  bool
	refusal string // "" also if the trial has failed for another reason, which must keep no server from starting
}

// refusal returns why a server would not start with the module of some programs, or "". A trial that has not passed is
// repeated, because its cause may lie in other files.
func (g *guardTrials) refusal(h *Home, in Programs) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := guardTrial{of: buildOf(in), at: time.Now()}
	if last := g.last[in.Guard]; last.of == now.of && (last.passed || now.at.Sub(last.at) < pace.MemoryShort) {
		return last.refusal
	}
	if !files.Exists(wal.ControlPath(h.Data())) { // no server starts before there is data
		return ""
	}
	now.passed, now.refusal = tryGuard(in, h.Data(), h.Path(guardTrialDir))
	if g.last == nil {
		g.last = map[string]guardTrial{}
	}
	g.last[in.Guard] = now
	return now.refusal
}

// guardComplaint matches the error of a postmaster that cannot load the module, or that the module refuses.
var guardComplaint = regexp.MustCompile(`FATAL:  (.*aiondb_guard[- ].*)`)

// tryGuard starts a small postmaster in dir that has the module, but no database and no socket. The module checks the
// server when its shared memory is made. If it agrees, that postmaster goes on to miss its socket, and ends.
func tryGuard(in Programs, data, dir string) (passed bool, refusal string) {
	defer func() { _ = os.RemoveAll(dir) }() // the next trial tries again
	owner := in.Account
	err := errors.Join(os.RemoveAll(dir), owner.MakeDir(dir), owner.MakeDir(filepath.Join(dir, "global")),
		owner.MakeDir(filepath.Join(dir, "pg_notify")), owner.WriteUnsynced(filepath.Join(dir, "postgresql.conf"), nil))
	for _, name := range []string{"PG_VERSION", "global/pg_control"} {
		text, unread := owner.ReadFile(filepath.Join(data, name))
		err = errors.Join(err, unread, owner.WriteUnsynced(filepath.Join(dir, name), text))
	}
	if err != nil {
		return false, ""
	}
	args := []string{"-D", dir}
	for _, setting := range []string{"listen_addresses=", "unix_socket_directories=", "shared_buffers=1MB",
		"max_connections=10", "huge_pages=off", "dynamic_shared_memory_type=sysv", "aiondb_guard.lease_file=none",
		"shared_preload_libraries=" + in.Guard} {
		args = append(args, "-c", setting)
	}
	ctx, cancel := context.WithTimeout(context.Background(), pace.Patience)
	defer cancel()
	out, err := in.Command(ctx, "postgres", args...).CombinedOutput()
	if said := guardComplaint.FindSubmatch(out); said != nil {
		return false, string(said[1])
	}
	if exit, ended := errors.AsType[*exec.ExitError](err); ended {
		status, known := exit.Sys().(syscall.WaitStatus)
		if known && (status.Signal() == syscall.SIGSEGV || status.Signal() == syscall.SIGBUS) {
			return false, "PostgreSQL crashes with it"
		}
	}
	return bytes.Contains(out, []byte("no socket created for listening")), ""
}
