package aiondb

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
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

// HasDatabase reports whether a directory has the files of a lone server.
func HasDatabase(dataDir string) bool {
	return exists(filepath.Join(dataDir, format.Storage)) || exists(filepath.Join(dataDir, format.Catalog.Dir()))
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
	sum := sha256.New()
	for l := range format.Logs {
		numbers, err := l.Segments(dataDir)
		if err != nil {
			return "", err
		}
		for _, n := range numbers {
			info, err := os.Stat(filepath.Join(dataDir, l.Segment(n)))
			if err != nil {
				return "", err
			}
			fmt.Fprintln(sum, l.Segment(n), info.Size())
		}
	}
	return hex.EncodeToString(sum.Sum(nil)[:16]), nil
}

// adopt marks the directory from, and copies its database to dir if that has none. It never changes that database.
func adopt(dir, from string, log hclog.Logger) error {
	if from == "" {
		return nil
	}
	var was, now marker
	from = resolve(from)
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
		log.Info("adopting a database", "from", from)
		if err := copyDatabase(dir, from, now.Adopted, func() error { return mark(true) }); err != nil {
			return fmt.Errorf("adopt %s: %w", from, err)
		}
		return mark(false)
	case now.Adopted == "" || now.Adopted == was.Adopted:
		return mark(false)
	case was.Adopted != "":
		return fmt.Errorf("the database in %s was %w since its adoption, and the cluster does not have those "+
			"changes. Both are kept. %s", from, mirror.ErrChanged, continueWith(dir, from))
	}
	return fmt.Errorf("there are two different databases: the cluster's in %s, and a lone server's in %s. Both are "+
		"kept. %s", dir, from, continueWith(dir, from))
}

func continueWith(dir, from string) string {
	return fmt.Sprintf("To continue with the cluster's, move %s out of %s. To continue with the other, begin a new "+
		"cluster with empty directories in place of %s, and remove the marker %s", strings.Join(databaseFiles(), ", "),
		from, filepath.Dir(dir), filepath.Join(from, markerName))
}

// databaseFiles returns the names that a database has in the directory of a lone server.
func databaseFiles() []string {
	return []string{format.Rows.Dir(), format.Catalog.Dir(), format.Storage}
}

// copyDatabase builds the database beside dir, and renames it when it is durable and from is marked.
func copyDatabase(dir, from, print string, mark func() error) (err error) {
	if err := checkUnused(from); err != nil {
		return err
	}
	staged := filepath.Join(filepath.Dir(dir), "."+filepath.Base(dir)+"-adopting")
	if err := os.RemoveAll(staged); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(staged)) }()
	if err := mirror.Adopt(staged, from); errors.Is(err, format.ErrDamaged) || errors.Is(err, fs.ErrNotExist) {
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
	if exists(dir) { // of an earlier start without data
		if err := durable.Rename(dir, durable.AsideName(dir, "empty")); err != nil {
			return err
		}
	}
	return durable.Rename(staged, dir)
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
