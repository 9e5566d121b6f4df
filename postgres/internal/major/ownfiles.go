package major

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

// An upgrade replaces the server's entries of the data directory, and leaves the operator's where they are. This file
// deals with what an operator has put into the former.

// checkExchange returns why the server's entries could not be replaced, or why no server would start afterwards.
func checkExchange(home *process.Home) error {
	top, err := filepath.EvalSymlinks(home.Data())
	entries, unread := os.ReadDir(home.Data())
	if err := errors.Join(err, unread); err != nil {
		return err
	}
	var replaced []string
	for _, entry := range entries {
		if dir := filepath.Join(top, entry.Name()); conf.OfServer(entry.Name()) {
			if replaced = append(replaced, dir); entry.IsDir() {
				err = errors.Join(err, checkMovable(dir, home.Dir))
			}
		}
	}
	for _, place := range tablespaces(home) {
		resolved, missing := filepath.EvalSymlinks(place)
		dirs, unread := files.List(resolved, versionPrefix(home.Programs().Major), "")
		err = errors.Join(err, missing, unread)
		for _, dir := range dirs {
			replaced, err = append(replaced, dir), errors.Join(err, checkMovable(dir, place))
		}
	}
	for _, name := range conf.References(top) {
		resolved, _ := filepath.EvalSymlinks(name) // the trial reports a missing file
		for _, dir := range replaced {
			if strings.HasPrefix(resolved, dir+"/") || strings.HasPrefix(name, dir+"/") {
				return fmt.Errorf("the configuration needs %s, and the upgrade replaces %s: move the file out of there", name, dir)
			}
		}
	}
	return err
}

// checkMovable returns an error unless this process can move or link between two directories.
func checkMovable(from, to string) error {
	for _, dir := range []string{from, to} {
		if err := unix.Access(dir, unix.W_OK); err != nil {
			return fmt.Errorf("the upgrade must change %s: %w: give it to the user of the node", dir, err)
		}
	}
	// Linux compares the mounts before it looks for the file, so this also finds a bind mount.
	const absent = "/" + process.OwnPrefix + "absent"
	if errors.Is(syscall.Rename(from+absent, to+absent), syscall.EXDEV) {
		return fmt.Errorf("%s is not on the mount of %s, so the upgrade cannot replace it: move it there; pg_wal may "+
			"also be a symbolic link", from, to)
	}
	return nil
}

// ofPostgres matches the paths that PostgreSQL makes inside its entries of a data directory.
var ofPostgres = regexp.MustCompile(`^(pg_replslot/[^/]+|pg_tblspc/\d+/PG_\d+_\d+)$|/pgsql_tmp|/(` + strings.Join(
	[]string{`(t\d+_)?\d+(_fsm|_vm|_init)?(\.\d+)?`, `[0-9A-F-]+(\.(history|partial|snap|summary|[0-9A-F]+\.backup))?`,
		`PG_VERSION|pg_filenode\.map|pg_internal\.init.*|pg_control(\.old)?`, `.*\.(stat|spill)`, `(mmap|xlogtemp)\.\d+`,
		`archive_status|summaries|RECOVERY[A-Z]+|members|offsets|mappings|snapshots|map-[[:xdigit:]_-]+`,
		`replorigin_checkpoint|state`}, "|") + `)(\.(ready|done|tmp))?$`)

// keptDir returns the name of the directory that rescue fills, in the Home and in each tablespace.
func keptDir(major int) string { return fmt.Sprint(process.OwnPrefix, "kept-", major) }

// rescue moves what PostgreSQL has not made out of its entries in a directory of the Home, and out of their
// tablespaces, so that these can be removed. It returns a note for each place that has such files.
func rescue(home *process.Home, dir string) (notes []string, _ error) {
	old := version{dir, data.MajorOf(home.Path(dir))}
	if old.major == 0 { // the operator is removing it
		return nil, nil
	}
	t, err := openTree(home)
	if err != nil {
		return nil, err
	}
	defer t.close()
	kept := keptDir(old.major)
	err = t.walk(old, "", func(name string, _ fs.FileInfo) error {
		if !strings.Contains(name, "/") || ofPostgres.MatchString(name) {
			return nil
		}
		root, at, _ := t.locate(old, name) // walk has checked it
		to := path.Join(kept, name)
		if _, err := root.Lstat(to); err == nil {
			return fmt.Errorf("%s is in the way", filepath.Join(root.Name(), to))
		}
		if err := errors.Join(root.MkdirAll(path.Dir(to), 0o700), root.Rename(at, to)); err != nil {
			return err
		}
		for parent := path.Dir(to); parent != "."; parent = path.Dir(parent) {
			if err := t.own(root, parent); err != nil {
				return err
			}
		}
		return fs.SkipDir
	})
	if err != nil {
		return nil, fmt.Errorf("keep a file that is not PostgreSQL's: %w: move it elsewhere", err)
	}
	places := tablespaces(home)
	places[""] = home.Dir
	for _, place := range places {
		if found := filepath.Join(place, kept); files.Exists(found) {
			notes = append(notes, "the old data had files that are not PostgreSQL's: take them from "+found)
		}
	}
	return notes, nil
}
