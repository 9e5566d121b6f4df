package data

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
	"sync"

	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// spoolDir has WAL files that this node had not archived when it ceased to be primary. No server would:
// a replica archives nothing, and the next primary takes what it has received for archived.
const spoolDir = "unarchived"

// Archive gives the operator's archive the WAL files that no server would send there.
type Archive struct {
	Server   *process.Server
	Chores   *session.Session
	Warnings role.Shared[codes.List]

	spooling  sync.Mutex
	stoppedAt string     // the spooled file at which Send has last given up; owned by Send
	restoring sync.Mutex // see RestorePartialFiles
}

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
func (a *Archive) archives() bool {
	p := a.Server.Current()
	return p == nil || cmp.Or(p.Launch.Configured["archive_mode"], "off") != "off"
}

// Unused has the history files of unused epochs archived, if the server archives.
func (a *Archive) Unused(unused []protocol.Epoch) error {
	if !a.archives() {
		return nil
	}
	return a.Server.WAL().Archive(unused)
}

// Unfetched is Unused for a replica that has written those files in place of its WAL receiver.
func (a *Archive) Unfetched(unused []protocol.Epoch) error {
	if p := a.Server.Current(); p == nil || p.Launch.Configured["archive_mode"] != "always" {
		return nil
	}
	return a.Server.WAL().Archive(unused)
}

// Keep copies what waits for the archive, before a restartpoint or a rewind removes it. A failure
// only warns, because commits may be waiting for this replica.
func (a *Archive) Keep(ctx context.Context) {
	orders, err := archiveOrders(a.Server.Data())
	if err == nil && len(orders) > 0 {
		var mode string
		if mode, err = conf.Show(ctx, a.Server.Home, "archive_mode"); mode == "on" { // with "always", replicas archive
			err = a.spool(ctx, orders)
		}
	}
	if err != nil && ctx.Err() == nil {
		a.Server.Log.Error("cannot keep WAL for the archive, which will have a hole: take a new base backup", "error", err)
	}
}

// takeRefused takes the file of an unused epoch from the server if the archive refuses it. The server would try for
// ever, and archive no WAL. The archive has another file of that name if a primary has begun that timeline whose
// records no remaining node has, as at a lost site.
func (a *Archive) takeRefused(ctx context.Context) error {
	if !a.archives() || !a.Server.Ready() {
		return nil
	}
	orders, _ := files.List(a.Server.DataPath("pg_wal/archive_status"), "", ".history.ready") // the data may be replaced
	if len(orders) == 0 {
		return nil
	}
	rows, _ := a.Chores.Query(ctx, pace.PatienceBrief, "SELECT last_failed_wal FROM pg_stat_archiver") // or later
	for _, order := range orders {
		name := strings.TrimSuffix(filepath.Base(order), ".ready")
		if len(rows) > 0 && rows[0][0] == name && wal.IsUnused(filepath.Join(a.Server.WAL().Path, name)) {
			return a.spool(ctx, []string{order})
		}
	}
	return nil
}

// spool copies the files that some orders name to the spoolDir, and marks those orders as done.
func (a *Archive) spool(ctx context.Context, orders []string) error {
	a.spooling.Lock()
	defer a.spooling.Unlock()
	owner, spool := a.Server.Account(), a.Server.Path(spoolDir)
	if err := owner.MakeDir(spool); err != nil {
		return err
	}
	for _, order := range orders {
		order = strings.TrimSuffix(order, ".ready")
		name := filepath.Base(order)
		err := owner.CopyFile(filepath.Join(a.Server.WAL().Path, name), filepath.Join(spool, name))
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
func (a *Archive) archiveSpool(ctx context.Context) error {
	spooled, err := files.List(a.Server.Path(spoolDir), "", "")
	spooled = slices.DeleteFunc(spooled, func(name string) bool { return strings.HasSuffix(name, ".tmp") })
	if err != nil || len(spooled) == 0 {
		return err
	}
	command, err := conf.Show(ctx, a.Server.Home, "archive_command")
	if err != nil {
		return err
	} else if command == "" || command == "(disabled)" {
		return errors.New("there is no archive_command")
	}
	// The archive may refuse the first file because it has it: the server was stopped before it noted that.
	// It may also refuse several, so the next call begins behind them.
	var failed error
	next := slices.Index(spooled, a.stoppedAt) + 1
	for _, file := range slices.Concat(spooled[next:], spooled[:next]) {
		if err := a.archiveFile(ctx, command, file); err != nil && failed != nil {
			a.stoppedAt = file
			break
		} else if err != nil {
			failed = err
		}
	}
	return failed
}

func (a *Archive) archiveFile(ctx context.Context, command, file string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*pace.PatienceLong)
	defer cancel()
	name, path := filepath.Base(file), file
	if !plainPath.MatchString(path) { // PostgreSQL quotes nothing, so commands expect a harmless path
		path = filepath.Join("..", spoolDir, name)
	}
	if !plainPath.MatchString(path) {
		return fmt.Errorf("%q is no WAL file", name)
	}
	shell := a.Server.Programs().Command(ctx, "sh", "-c",
		strings.NewReplacer("%%", "%", "%f", name, "%p", path).Replace(command))
	shell.Path, shell.Dir = "/bin/sh", a.Server.Data()
	if err := shell.Run(); err != nil { // its output may have credentials, and this error is in the status
		return fmt.Errorf("archive_command for %s: %w", name, err)
	}
	return files.Remove(file)
}

var plainPath = regexp.MustCompile(`^[\w./-]+$`)

// RestorePartialFiles lets a WAL sender read the files that an archiving server has renamed at its promotion.
func (a *Archive) RestorePartialFiles() error {
	if !a.archives() {
		return nil
	}
	a.restoring.Lock()
	defer a.restoring.Unlock()
	return wal.RestorePartials(a.Server.Data(), a.Server.Account())
}

// Send archives the files in the spoolDir, and warns while that fails. Calls must not overlap.
func (a *Archive) Send(ctx context.Context) {
	var warnings codes.List
	if err := errors.Join(a.takeRefused(ctx), a.archiveSpool(ctx)); err != nil {
		warnings.Addf(codes.PostgresArchiveIncomplete,
			"the archive may lack the WAL files in %s (%v): repair it, or archive and remove "+
				"them yourself", a.Server.Path(spoolDir), err)
	}
	a.Warnings.Set(warnings)
}
