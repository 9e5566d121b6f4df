package aiondb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/aiondb/internal/inventory"
	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
	"github.com/aiondb/aiondb-ha/internal/durable"
)

// markerName is the file that marks a data directory of AionDB as a cluster's. A mirror's manifest has the same name.
const markerName = mirror.ManifestName

// marker is the content of that file in the directory of a lone server.
type marker struct {
	// Database is the path of Config.Dir, relative to the marked directory.
	Database string `json:"database"`
	// Adopted is the fingerprint of the database that the cluster has copied; "" if there was none.
	Adopted string `json:"adopted,omitempty"`
	// Pending means that no node has used that copy yet.
	Pending bool `json:"pending,omitempty"`
}

// Owner returns the Config.Dir of the node that has taken over the data directory of a lone server; "" if none has.
func Owner(dataDir string) (string, error) {
	var m marker
	err := durable.ReadJSON(filepath.Join(dataDir, markerName), &m)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return filepath.Join(resolve(dataDir), cmp.Or(m.Database, "..")), err
}

// HasDatabase reports whether a directory has the files of a lone server. The file aiondb.storage alone is no
// database: `aiondb upgrade` creates it in any directory.
func HasDatabase(dataDir string) bool {
	_, err := format.ReadStorage(dataDir)
	return errors.Is(err, format.ErrBackend) || IsBackup(dataDir) ||
		exists(filepath.Join(dataDir, format.Catalog.Dir())) ||
		exists(filepath.Join(dataDir, format.Storage)) && exists(filepath.Join(dataDir, format.Rows.Dir()))
}

// checkOwnDirectory refuses the database of a lone server where a node keeps its own files. The node would begin empty
// beside it, or remove it as the working files of a server. No server of the node runs before its log has a record.
func checkOwnDirectory(dir string) error {
	found := dir
	if !HasDatabase(found) {
		if found = filepath.Join(dir, serverName); !exists(filepath.Join(found, format.Catalog.Dir())) {
			return nil
		}
		if end, err := End(dir); err != nil || end.LSN > 0 {
			return err
		}
	}
	return fmt.Errorf("%s has files of an AionDB server, where this node would keep its own: choose another data "+
		"directory, and to take that database over, add --aiondb-adopt %[1]s", found)
}

// fingerprint changes whenever a server writes to the database in a directory. It is "" if there is none.
func fingerprint(dataDir string) (string, error) {
	if !HasDatabase(dataDir) {
		return "", nil
	}
	return inventory.Fingerprint(dataDir)
}

// adopt marks the directory Config.Adopt, and copies its database if the node has none. It never changes that database.
func (db *DB) adopt() error {
	dir, from := db.cfg.Dir, db.cfg.Adopt
	if from == "" {
		return nil
	}
	var was, now marker
	from = resolve(from)
	if err := checkStaged(from); err != nil {
		return err
	}
	err := durable.ReadJSON(filepath.Join(from, markerName), &was)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err == nil && was.Database == "" || within(from, dir) {
		return fmt.Errorf("%s belongs to a node, not to a lone server: run `aiondb-ha release` first", from)
	}
	end, endErr := End(dir)
	now.Database, _ = filepath.Rel(from, dir) // both are absolute
	if now.Adopted, err = fingerprint(from); err != nil || endErr != nil {
		return errors.Join(err, endErr)
	}
	mark := func(pending bool) error {
		if now.Pending = pending; now == was {
			return nil
		}
		was = now
		return errors.Join(durable.MkdirAll(from), durable.ReplaceJSON(filepath.Join(from, markerName), now))
	}
	switch {
	case now.Adopted != "" && end.LSN == 0 && was.Adopted != "" && !was.Pending:
		return fmt.Errorf("%s is empty, and the database in %s is out of date, because a cluster has adopted it before: "+
			"check that all disks are mounted. To get a copy from that cluster, move %s out of %[2]s. To adopt the old "+
			"data again, remove %[4]s there", dir, from, strings.Join(databaseFiles(), ", "), markerName)
	case now.Adopted != "" && end.LSN == 0:
		db.logger.Info("adopting a database", "from", from)
		if err := db.copyDatabase(from, now.Adopted, func() error { return mark(true) }); err != nil {
			return fmt.Errorf("adopt %s: %w", from, err)
		}
		return mark(false)
	case end.LSN == 0 && fragment(from) != "":
		return fmt.Errorf("%s has %s, but no %s: this database or backup is incomplete: copy it again. To begin with an "+
			"empty database, move %[2]s away", from, fragment(from), format.Catalog.Dir())
	case now.Adopted == "" || now.Adopted == was.Adopted:
		return mark(false)
	case was.Adopted != "":
		return fmt.Errorf("the database in %s was %w since its adoption, and the cluster does not have those "+
			"changes. Both are kept. %s", from, mirror.ErrChanged, continueWith(dir, from))
	}
	return fmt.Errorf("there are two different databases: the cluster's in %s, and a lone server's in %s. Both are "+
		"kept. %s", dir, from, continueWith(dir, from))
}

// fragment returns the name of a part of a database that a directory has, or "".
func fragment(dataDir string) string {
	for _, name := range databaseFiles() {
		if exists(filepath.Join(dataDir, name)) {
			return name
		}
	}
	return ""
}

// continueWith returns the remedies for a node with two databases. None removes the cluster's.
func continueWith(dir, from string) string {
	first := fmt.Sprintf("To continue with the cluster's, move %s out of %s", strings.Join(databaseFiles(), ", "), from)
	if found, err := mirror.Survey(from); err == nil && !found.Tables {
		return "The lone server's has no table. " + first
	}
	return fmt.Sprintf("%s. To serve the other as well, move those to a new directory, and let a second cluster adopt "+
		"that. Keep %s in both cases", first, dir)
}

// databaseFiles returns the names that a database has in the directory of a lone server.
func databaseFiles() []string {
	return []string{format.Rows.Dir(), format.Catalog.Dir(), format.Storage}
}

// copyDatabase builds the database beside Config.Dir, and renames it when it is durable, a server has started from
// it, and from is marked.
func (db *DB) copyDatabase(from, print string, mark func() error) (err error) {
	dir := db.cfg.Dir
	if err := checkUnused(from); err != nil {
		return err
	}
	if _, err := checkInventory(from, io.Discard); err != nil {
		return err
	}
	staged := filepath.Join(filepath.Dir(dir), "."+filepath.Base(dir)+"-adopting")
	if err := os.RemoveAll(staged); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(staged)) }()
	found, err := mirror.Adopt(staged, from, func(dataDir string) error {
		db.logger.Info("trying whether a server starts from the copy")
		if err := db.tryStart(context.Background(), dataDir); err != nil {
			return fmt.Errorf("a server cannot use the copy: %w: the original is unchanged: keep a copy of it, because "+
				"a lone server silently drops all commits after a record that it cannot read. Then correct the fault "+
				"with a lone server, check the rows, and run CHECKPOINT before you stop it", err)
		}
		return nil
	})
	damaged := errors.Is(err, format.ErrDamaged) || errors.Is(err, fs.ErrNotExist)
	if damaged && IsBackup(from) {
		return fmt.Errorf("%w: copy the backup again, or use another one", cmp.Or(mirror.VerifyPlain(from), err))
	} else if damaged {
		return fmt.Errorf("%w: check the directory with `aiondb doctor`", err)
	} else if err != nil {
		return err
	}
	if again, err := fingerprint(from); err != nil || again != print {
		return cmp.Or(err, errors.New("a server has written to it meanwhile: stop that server"))
	}
	if err := mark(); err != nil {
		return err
	}
	if warning := adoptionWarning(found, from, print); warning != "" {
		db.logger.Warn(warning)
		db.adopted.Store(warning + "; the next start of this node ends this warning")
	}
	if exists(dir) { // of an earlier start without data
		if err := durable.Rename(dir, durable.AsideName(dir, "empty")); err != nil {
			return err
		}
	}
	return durable.Rename(staged, dir)
}

// adoptionWarning returns how the copy of a database may differ from the last answers of its lone server, or "".
func adoptionWarning(found mirror.Findings, from, print string) string {
	if origin, _ := os.ReadFile(filepath.Join(from, inventory.Origin)); string(origin) == print {
		return "" // a cluster has written these logs
	}
	var doubts []string
	if found.LateCommits > 0 {
		doubts = append(doubts, fmt.Sprintf("has commits after its last CHECKPOINT (%d), of which a start also replays "+
			"what ROLLBACK TO SAVEPOINT or an exception handler had undone: check the rows", found.LateCommits))
	}
	if len(found.DroppedKeys) > 0 {
		doubts = append(doubts, "had lost the indexes of these keys, as after DROP CONSTRAINT, so the copy does not "+
			"enforce them: "+strings.Join(found.DroppedKeys, ", "))
	}
	if len(found.Overloaded) > 0 {
		doubts = append(doubts, "has dropped an overload of these functions, and a start drops all: create the others "+
			"again: "+strings.Join(found.Overloaded, ", "))
	}
	if len(doubts) == 0 {
		return ""
	}
	return "the adopted database " + strings.Join(doubts, "; it ")
}

// checkUnused fails if a process that this one can see has opened the catalog log in a directory. A server takes no
// lock.
func checkUnused(dataDir string) error {
	links, _ := filepath.Glob("/proc/[0-9]*/fd/*") // the pattern is valid
	for _, link := range links {
		path, _ := os.Readlink(link) // the file may be closed by now
		if !within(path, filepath.Join(dataDir, format.Catalog.Dir())) {
			continue
		}
		if info, err := os.Lstat(link); err == nil && info.Mode()&0o200 != 0 { // open for writing
			return fmt.Errorf("process %s writes to %s: stop that server first", strings.Split(link, "/")[2], dataDir)
		}
	}
	return nil
}
