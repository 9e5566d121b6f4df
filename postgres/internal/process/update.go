package process

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/protocol"
)

// stamp tells a file from the one that replaces it. It is zero if there is no file.
type stamp struct {
	inode          uint64
	size, modified int64
}

func stampOf(path string) stamp {
	info, err := os.Stat(path)
	if err != nil {
		return stamp{}
	}
	s := stamp{size: info.Size(), modified: info.ModTime().UnixNano()}
	if stat, known := info.Sys().(*syscall.Stat_t); known {
		s.inode = stat.Ino
	}
	return s
}

// build identifies the files of a server. A packager's correction changes them, but not the version.
type build struct{ server, guard stamp }

func buildOf(in Programs) build {
	return build{stampOf(filepath.Join(in.Bin, "postgres")), stampOf(in.Guard)}
}

// Replaced reports whether the program of a running server is no longer installed. Such a server may fail to load
// the libraries that are.
func Replaced(p *Postmaster) bool { return buildOf(p.Launch.Programs).server != p.loaded.server }

// Update is what a restart of the running server would do. It is zero if that would change nothing.
type Update struct {
	// Obstacle is why the server would not start again. Nobody stops it then, if there is a choice.
	Obstacle error
	// News says what is installed instead of what the server runs. It is "" if there is an Obstacle.
	News string

	server *Postmaster
}

// FindUpdate compares the running server with what is installed now. It starts programs only after a change.
func FindUpdate(s *Server) Update {
	p := s.Current()
	if p == nil {
		return Update{}
	}
	u, runs := Update{server: p}, p.Launch.Programs
	in, err := Find(BinOf(s.Dir, s.Bin))
	if err == nil && in.Major != runs.Major {
		err = fmt.Errorf("%s now has version %d, and the data has version %d: install that version again, or name its "+
			"programs with --pg-bin", in.Bin, in.Major, runs.Major)
	}
	if err == nil {
		in.Guard, err = s.InstalledGuard()
	}
	if mistake := p.Misconfigured.Load(); err == nil && mistake != nil {
		err = fmt.Errorf("correct its configuration in %s. %w", s.Data(), *mistake)
	}
	switch now := buildOf(in); {
	case err != nil:
		u.Obstacle = fmt.Errorf("PostgreSQL would not start again: %w", err)
	case in.Minor != runs.Minor:
		age := "a newer"
		if in.Minor < runs.Minor {
			age = "an older"
		}
		u.News = fmt.Sprintf("%s PostgreSQL is installed (%d.%d) than the one that runs (%d.%d)", age, in.Major, in.Minor,
			runs.Major, runs.Minor)
	case now.server != p.loaded.server:
		u.News = fmt.Sprintf("another build of PostgreSQL %d.%d is installed than the one that runs", in.Major, in.Minor)
	case now.guard != p.loaded.guard:
		u.News = "another build of aiondb_guard is installed than the one that runs"
	}
	return u
}

// UpdateWatch has the last Update of a server, for those that must not wait for a disk. It is safe for concurrent use.
type UpdateWatch struct {
	Server *Server
	last   atomic.Pointer[Update]
}

// Check looks for an update.
func (w *UpdateWatch) Check(context.Context) { w.last.Store(new(FindUpdate(w.Server))) }

// Look returns why the running server would not start again or "", and the warning for operators if there is one.
func (w *UpdateWatch) Look() (obstacle string, warnings codes.List) {
	switch u := w.last.Load(); {
	case u == nil || u.server != w.Server.Current():
	case u.Obstacle != nil:
		return u.Obstacle.Error(), codes.Of(codes.PostgresWouldNotStart, u.Obstacle.Error())
	case u.News != "":
		return "", codes.Of(protocol.CodeDatabaseUpdated,
			u.News+": when all machines have it, run: aiondb-ha postgres restart "+
				files.ShellWord(filepath.Dir(w.Server.Dir)))
	}
	return "", nil
}
