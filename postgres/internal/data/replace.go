package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// stagingDir is where a tablespace or a linked pg_wal is copied to, inside its own place.
const stagingDir = process.OwnPrefix + "new"

// Copy copies the data of a primary beside the old data. Only when the copy is durable, it calls cut and
// replaces the old data.
func (st *Store) Copy(from *session.Source, cut func() error) error {
	st.holding.Update(func(h *Holding) { h.Copy = &failover.CopyProgress{} })
	defer st.holding.Update(func(h *Holding) { h.Copy = nil })
	own, err := readBelongings(st.Server.Home)
	if err != nil {
		return err
	}
	fresh := st.Server.Path(newDataDir)
	args, err := st.stage(from, own)
	if err != nil {
		return err
	}
	backup := st.Server.Programs().Command(from.Target.Current, "pg_basebackup", append(args, "-D", fresh,
		"-d", from.Conninfo, "-l", CopyLabel, "-c", "fast", "-X", "stream", "--no-sync", "--no-manifest", "--progress")...)
	output := &copyOutput{store: st}
	backup.Stderr = output
	if err := backup.Run(); err != nil {
		return fmt.Errorf("pg_basebackup: %w", process.CommandError(output.rest, err))
	}
	if own, err = readBelongings(st.Server.Home); err != nil { // the operator has had hours to edit them
		return err
	}
	if err := own.restore(fresh, st.Server.Account()); err != nil {
		return err
	}
	if err := st.Server.Programs().SyncData(from.Target.Current, fresh); err != nil {
		return err
	}
	e, err := st.installation()
	if err == nil {
		err = cut()
	}
	if err == nil {
		err = st.commit(e)
	}
	if err != nil {
		return err
	}
	return st.setRejoinSource(0)
}

// stage removes what an earlier copy has left, and returns the options that keep pg_basebackup off the old data.
func (st *Store) stage(from *session.Source, own Belongings) (args []string, err error) {
	if err := st.CheckReplaceable(); err != nil {
		return nil, err
	}
	theirs := map[string]string{}
	maps.Copy(theirs, own.Links) // the best guess if the primary has no connection left for SQL
	fields, _ := from.Query("", "SELECT oid, pg_tablespace_location(oid) FROM pg_tablespace")
	for row := range slices.Chunk(fields, 2) {
		if len(row) == 2 && filepath.IsAbs(row[1]) {
			theirs["pg_tblspc/"+row[0]] = row[1]
		}
	}
	ours := slices.Collect(maps.Values(Links(oldData(st.Server.Home))))
	escape := strings.NewReplacer("=", `\=`).Replace
	for link, there := range theirs {
		place := cmp.Or(own.Links[link], there)
		if strings.HasPrefix(place, st.Server.Data()+"/") {
			return nil, fmt.Errorf("the tablespace in %s is inside the data directory: move it elsewhere", place)
		}
		if found, err := contents(st.Server.Home, link, place); err != nil {
			return nil, err
		} else if len(found) > 0 && !slices.Contains(ours, place) {
			return nil, fmt.Errorf("%s is in the way, and is no part of this node's data: move it elsewhere", found[0])
		}
		staging := filepath.Join(place, stagingDir)
		if err := os.RemoveAll(staging); err != nil {
			return nil, err
		}
		if link == WalLink {
			args = append(args, "--waldir", staging)
		} else {
			args = append(args, "-T", escape(there)+"="+escape(staging))
		}
	}
	return args, os.RemoveAll(st.Server.Path(newDataDir))
}

// CheckReplaceable rejects a data directory with files that this node has not identified as its database.
func (st *Store) CheckReplaceable() error {
	names, err := files.List(st.Server.Data(), "", "")
	if st.Look().State == LostData { // the node may have written this one while the others were being deleted
		names = slices.DeleteFunc(names, func(name string) bool { return filepath.Base(name) == conf.File })
	}
	if err == nil && len(names) > 0 && st.Look().State != HasData {
		return fmt.Errorf("%s has files, but had no database when this node started: move it elsewhere", st.Server.Data())
	}
	return err
}

// installation returns the exchange that replaces the old data by a complete copy.
func (st *Store) installation() (exchange, error) {
	e := exchange{
		Remove: []string{st.Server.Data(), st.Server.Path(rewindDir), st.Server.Path(CommonDir)},
		Move:   []move{{st.Server.Path(newDataDir), st.Server.Data()}},
		Clean:  []string{st.Server.Path(OriginFile), st.Server.Path(BelongingsFile), st.Server.Path(LeftSlotsFile)},
	}
	copied := Links(st.Server.Path(newDataDir))
	for link, place := range Links(oldData(st.Server.Home)) {
		old, err := contents(st.Server.Home, link, place)
		if err != nil {
			return e, err
		}
		if !slices.Contains(slices.Collect(maps.Values(copied)), place) {
			e.Remove = append(e.Remove, old...)
		}
	}
	for link, staging := range copied {
		if filepath.Base(staging) != stagingDir {
			continue // a tablespace that stage did not know is in its place already
		}
		place := filepath.Dir(staging)
		names, err := files.List(staging, "", "")
		if err != nil {
			return e, err
		}
		for _, name := range names {
			e.Move = append(e.Move, move{name, filepath.Join(place, filepath.Base(name))})
		}
		e.Link, e.Clean = append(e.Link, move{st.Server.DataPath(link), place}), append(e.Clean, staging)
	}
	return e, st.CheckReplaceable()
}

// copyOutput takes the progress from the output of pg_basebackup, and keeps the end of the rest.
type copyOutput struct {
	store *Store
	rest  []byte
}

var progressLine = regexp.MustCompile(` *(\d+)/(\d+) kB [^\r\n]*[\r\n]`)

func (o *copyOutput) Write(p []byte) (int, error) {
	o.rest = append(o.rest[max(len(o.rest)-process.MaxLogTail, 0):], p...)
	for _, found := range progressLine.FindAllSubmatch(o.rest, -1) {
		done, total := int64(process.Number(string(found[1])))<<10, int64(process.Number(string(found[2])))<<10
		o.store.holding.Update(func(h *Holding) { h.Copy = &failover.CopyProgress{DoneBytes: done, TotalBytes: total} })
	}
	o.rest = progressLine.ReplaceAll(o.rest, nil)
	return len(p), nil
}

// rewindFindsTimeline is the first version whose pg_rewind needs no wal.NameTimeline.
const rewindFindsTimeline = 16

// Rewind makes the data match a primary. pg_rewind copies what differs. The WAL ends on timeline last, and
// begins to differ from the primary's at diverges. cut is called before the data changes.
func (st *Store) Rewind(from *session.Source, last protocol.Epoch, diverges protocol.LSN,
	cut func() error) (err error) {
	if err := from.Checkpoint(); err != nil {
		return err
	}
	theirWAL, _ := from.Query("", "SELECT pg_ls_dir('pg_wal', true, false)") // without it, pg_rewind copies all WAL
	own, err := saveBelongings(st.Server.Home)
	if err != nil {
		return err
	}
	if err := cut(); err != nil {
		return err
	}
	if control, err := wal.ReadControlHead(st.Server.Data()); err != nil || !control.Clean() {
		return errors.Join(errors.New("PostgreSQL has not shut down cleanly, which pg_rewind needs"), err)
	}
	dir := st.Server.Path(rewindDir)
	if err := os.RemoveAll(dir); err != nil { // left by an attempt before the last copy
		return err
	}
	defer func() { err = errors.Join(err, st.reload()) }()
	if err := files.Rename(st.Server.Data(), dir); err != nil {
		return err
	}
	for name, file := range own.Files { // pg_rewind fails on a file that it cannot write
		if filepath.Ext(name) != ".conf" || file.Link != "" {
			_ = os.Remove(filepath.Join(dir, name))
		} else if err := (Belongings{Files: map[string]ownFile{name: file}}).restore(dir, st.Server.Account()); err != nil {
			return err
		}
	}
	unname := func() error { return nil }
	if st.Server.Programs().Major < rewindFindsTimeline {
		if unname, err = wal.NameTimeline(dir, last, st.Server.Account()); err != nil {
			return err
		}
	}
	common := wal.HoldCommon(dir, st.Server.Path(CommonDir), theirWAL, diverges)
	from.Hidden.Store(&common)
	out, failed := st.Server.Programs().Command(from.Target.Current, "pg_rewind", "-D", dir,
		"--source-server="+from.Conninfo, "--no-sync").CombinedOutput()
	if failed != nil {
		if failed = fmt.Errorf("pg_rewind: %w", process.CommandError(out, failed)); !untouched(string(out)) {
			return failed
		}
	}
	if err := errors.Join(common.Restore(dir), own.restore(dir, st.Server.Account())); err != nil {
		return err
	}
	if files.Exists(filepath.Join(dir, process.LabelFile)) { // otherwise pg_rewind has changed nothing
		if err := errors.Join(st.setRejoinSource(from.Target.Epoch()), dropArchiveOrders(dir),
			st.EditOrigin(func(o *Origin) { o.Separate = false })); err != nil {
			return err
		}
	} else if err := unname(); err != nil {
		return err
	}
	if err := st.Server.Programs().SyncData(context.Background(), dir); err != nil {
		return err
	}
	if err := files.Rename(dir, st.Server.Data()); err != nil {
		return err
	}
	return errors.Join(failed, files.Remove(st.Server.Path(BelongingsFile)))
}

// SharesPlaces reports whether a tablespace or a linked pg_wal has directories that are no part of the data:
// those of another major version, or what was set aside. pg_rewind deletes all that the primary lacks.
func SharesPlaces(home *process.Home) bool {
	for link, place := range Links(home.Data()) {
		own, _ := contents(home, link, place) // ReadDir reports the same error
		entries, err := os.ReadDir(place)
		if err != nil || slices.ContainsFunc(entries, func(e os.DirEntry) bool {
			return e.IsDir() && e.Name() != stagingDir && !slices.Contains(own, filepath.Join(place, e.Name()))
		}) {
			return true
		}
	}
	return false
}

// untouched reports whether pg_rewind, which runs in the locale C, has certainly failed before any change.
func untouched(out string) bool {
	return !strings.Contains(out, "rewinding from") &&
		(strings.Contains(out, "connection to server") || strings.Contains(out, "could not find"))
}

// ConsistentAt reports whether a server that has replayed its WAL up to a position has consistent data.
func (st *Store) ConsistentAt(ctx context.Context, replayed protocol.LSN) bool {
	if replayed == 0 {
		return false
	}
	fields, _ := st.Server.Control(ctx, st.Server.Data()) // after an error, the next look decides
	needed := wal.LSNOrZero(fields["Minimum recovery ending location"])
	return needed != 0 && replayed >= needed
}

// dropArchiveOrders removes the orders that pg_rewind has copied. The primary carries them out itself.
func dropArchiveOrders(data string) error {
	orders, err := files.List(filepath.Join(data, "pg_wal", "archive_status"), "", ".ready")
	for _, order := range orders {
		err = errors.Join(err, os.Remove(order))
	}
	return err
}
