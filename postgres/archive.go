package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// spoolDir has WAL files that this node had not archived when it ceased to be primary. No server would:
	// a replica archives nothing, and the next primary takes what it has received for archived.
	spoolDir = "unarchived"
	// archiveEvery is the time between two attempts to archive them.
	archiveEvery = 2 * time.Second
	// archiveTimeout limits one run of archive_command.
	archiveTimeout = 5 * time.Minute
)

func archiveOrders(data string) ([]string, error) {
	return files.List(filepath.Join(data, "pg_wal", "archive_status"), "", ".ready")
}

// dropArchiveOrders removes the orders that pg_rewind has copied. The primary carries them out itself.
func dropArchiveOrders(data string) error {
	orders, err := archiveOrders(data)
	for _, order := range orders {
		err = errors.Join(err, os.Remove(order))
	}
	return err
}

// archives reports whether the server may archive WAL.
func (s *server) archives() bool {
	p := s.postmaster.Current()
	return p == nil || cmp.Or(p.Launch.configured["archive_mode"], "off") != "off"
}

// archiveUnused has the history files of unused epochs archived, if the server archives.
func (s *server) archiveUnused(unused []protocol.Epoch) error {
	if !s.archives() {
		return nil
	}
	return s.wal().Archive(unused)
}

// spoolUnarchived copies what waits for the archive, before a restartpoint or a rewind removes it. A failure
// only warns, because commits may be waiting for this replica.
func (s *server) spoolUnarchived(ctx context.Context) {
	orders, err := archiveOrders(s.path(dataDir))
	if err == nil && len(orders) > 0 {
		err = s.spool(ctx, orders)
	}
	if err != nil && ctx.Err() == nil {
		s.cfg.Logger.Error("cannot keep WAL for the archive, which will have a hole: take a new base backup", "error", err)
	}
}

func (s *server) spool(ctx context.Context, orders []string) error {
	settings, err := s.show(ctx, "archive_mode")
	if err != nil || settings["archive_mode"] != "on" { // with "always", replicas archive
		return err
	}
	if err := s.account.MakeDir(s.path(spoolDir)); err != nil {
		return err
	}
	for _, order := range orders {
		order = strings.TrimSuffix(order, ".ready")
		name := filepath.Base(order)
		err := s.account.CopyFile(filepath.Join(s.wal().Path, name), filepath.Join(s.path(spoolDir), name))
		if err == nil {
			err = os.Rename(order+".ready", order+".done")
		}
		if err != nil && !errors.Is(err, os.ErrNotExist) || ctx.Err() != nil {
			return err
		}
	}
	return nil
}

// archiveSpool runs archive_command for the spooled files, as the server would.
func (s *server) archiveSpool(ctx context.Context) error {
	spooled, err := files.List(s.path(spoolDir), "", "")
	spooled = slices.DeleteFunc(spooled, func(name string) bool { return strings.HasSuffix(name, ".tmp") })
	if err != nil || len(spooled) == 0 {
		return err
	}
	settings, err := s.show(ctx, "archive_command")
	if err != nil {
		return err
	}
	if command := settings["archive_command"]; command == "" || command == "(disabled)" {
		return errors.New("there is no archive_command")
	}
	// The archive may refuse the first file because it has it: the server was stopped before it noted that.
	var failed error
	for _, file := range spooled {
		if err := s.archiveFile(ctx, settings["archive_command"], file); err != nil && failed != nil {
			break
		} else if err != nil {
			failed = err
		}
	}
	return failed
}

func (s *server) archiveFile(ctx context.Context, command, file string) error {
	ctx, cancel := context.WithTimeout(ctx, archiveTimeout)
	defer cancel()
	name, path := filepath.Base(file), file
	if !plainPath.MatchString(path) { // PostgreSQL quotes nothing, so commands expect a harmless path
		path = filepath.Join("..", spoolDir, name)
	}
	if !plainPath.MatchString(path) {
		return fmt.Errorf("%q is no WAL file", name)
	}
	shell := s.programs.Command(ctx, "sh", "-c", strings.NewReplacer("%%", "%", "%f", name, "%p", path).Replace(command))
	shell.Path, shell.Dir = "/bin/sh", s.path(dataDir)
	if err := shell.Run(); err != nil { // its output may have credentials, and this error is in the status
		return fmt.Errorf("archive_command for %s: %w", name, err)
	}
	return files.Remove(file)
}

var plainPath = regexp.MustCompile(`^[\w./-]+$`)

// restorePartialFiles lets a WAL sender read the files that an archiving server has renamed at its promotion.
func (s *server) restorePartialFiles() error {
	if !s.archives() {
		return nil
	}
	s.restoring.Lock()
	defer s.restoring.Unlock()
	return wal.RestorePartials(s.path(dataDir), s.account)
}
