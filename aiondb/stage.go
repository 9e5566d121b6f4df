package aiondb

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/durable"
)

// stagingName is the directory in which StageAdoption builds its copy. It removes nothing outside of it.
const stagingName = ".aiondb-ha-staging"

// CheckAdoption returns why StageAdoption would refuse a directory. It only reads.
func CheckAdoption(from string) error {
	from = resolve(from)
	switch node, err := Owner(from); {
	case err != nil:
		return err
	case node != "":
		return fmt.Errorf("a node has taken over %s, so its files are out of date: use a copy from `aiondb-ha backup`. To "+
			"adopt the old data again, remove %s there", from, markerName)
	case !HasDatabase(from):
		return fmt.Errorf("%s is no backup or data directory of AionDB: name the one with the file aiondb.storage", from)
	}
	_, err := checkInventory(from, io.Discard)
	return cmp.Or(checkStaged(from), checkUnused(from), err)
}

// checkStaged refuses a directory in which StageAdoption has not finished.
func checkStaged(dir string) error {
	if exists(filepath.Join(dir, stagingName)) {
		return fmt.Errorf("the copy of a database into %s is incomplete: repeat the command that began it. To give that "+
			"copy up, choose a new data directory", dir)
	}
	return nil
}

// StageAdoption copies a backup, or the database of a stopped standalone server, into the data directory of a node that
// has never run. That node adopts it at its start. The copy belongs to the owner of dataDir. The original is only read.
//
// It replaces no database: it refuses a dataDir whose database differs from the original in any byte. It can be
// repeated, and after an interruption no node starts from dataDir until it has been.
func StageAdoption(ctx context.Context, from, dataDir string) error {
	from, dataDir = resolve(from), resolve(dataDir)
	if node, err := Owner(dataDir); err != nil || node != "" || from == dataDir {
		return cmp.Or(err, fmt.Errorf("%s is in use: choose a new data directory", dataDir))
	} else if within(dataDir, from) || within(from, filepath.Join(dataDir, stagingName)) {
		return fmt.Errorf("a copy into %s would change the original %s: choose another data directory", dataDir, from)
	}
	before, err := fingerprint(from)
	if err = cmp.Or(CheckAdoption(from), checkUnused(dataDir), err); err != nil {
		return err
	}
	missing, err := missingParts(ctx, from, dataDir)
	if err != nil {
		return err
	}
	return stage(dataDir, missing, func(staging *os.Root, owner *syscall.Stat_t) error {
		if err := copyStandalone(ctx, from, missing, staging, owner); err != nil {
			return fmt.Errorf("copy %s: %w", from, err)
		} else if after, err := fingerprint(from); err != nil || after != before {
			return cmp.Or(err, fmt.Errorf("a server has written to %s meanwhile: stop it, and repeat this", from))
		}
		return nil
	})
}

// missingParts returns the databaseFiles that a copy lacks. It fails unless the others equal those of the original.
func missingParts(ctx context.Context, from, to string) (missing []string, _ error) {
	for _, part := range databaseFiles() {
		if !exists(filepath.Join(to, part)) {
			if exists(filepath.Join(from, part)) { // otherwise the adoption knows whether it needs that one
				missing = append(missing, part)
			}
			continue
		}
		want, err := hashTree(ctx, from, part)
		has, unread := hashTree(ctx, to, part)
		if err = cmp.Or(err, unread); err != nil || has != want {
			return nil, cmp.Or(ctx.Err(), errors.Join(err, fmt.Errorf("%s has files of a database, and its %s is no copy of "+
				"that in %s. Both are kept: choose a new data directory, or move %s out of this one", to, part, from,
				strings.Join(databaseFiles(), ", "))))
		}
	}
	return missing, nil
}

// hashTree returns a hash of the names and contents of an entry of a directory, and of all below it.
func hashTree(ctx context.Context, dir, top string) (string, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return "", err
	}
	defer func() { _ = root.Close() }()
	tree := sha256.New()
	err = fs.WalkDir(root.FS(), top, func(name string, entry fs.DirEntry, err error) error {
		if fmt.Fprintf(tree, "%q", name); err != nil || entry.IsDir() {
			return err
		}
		f, err := root.Open(name)
		if err != nil {
			return err
		}
		defer f.Close()
		content := sha256.New()
		_, err = io.Copy(content, f)
		fmt.Fprintf(tree, "%x", content.Sum(nil))
		return cmp.Or(err, ctx.Err())
	})
	return string(tree.Sum(nil)), err
}

// stage lets fill make some parts in the staging directory, and then moves them into dataDir. A failure leaves the
// staging directory, so that no node begins empty or with only some parts.
func stage(dataDir string, parts []string, fill func(staging *os.Root, owner *syscall.Stat_t) error) error {
	var owner syscall.Stat_t
	target, err := os.OpenRoot(dataDir)
	if err != nil {
		return err
	}
	defer func() { _ = target.Close() }()
	err = cmp.Or(syscall.Stat(dataDir, &owner), target.MkdirAll(stagingName, 0o700), durable.Sync(dataDir))
	if err != nil {
		return err
	}
	lock, err := os.OpenFile(filepath.Join(dataDir, stagingName), os.O_RDONLY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return fmt.Errorf("another copy into %s is under way: %w: wait for it", dataDir, err)
	}
	// A child process has the descriptor until its exec, so closing alone may not unlock.
	defer func() { _ = syscall.Flock(int(lock.Fd()), syscall.LOCK_UN) }()
	staging, err := target.OpenRoot(stagingName)
	if err != nil {
		return err
	}
	defer func() { _ = staging.Close() }()
	if err := fill(staging, &owner); err != nil {
		return err
	}
	for _, part := range parts {
		if exists(filepath.Join(dataDir, part)) {
			return fmt.Errorf("another program has made %s in %s meanwhile: choose a new data directory", part, dataDir)
		} else if err := target.Rename(filepath.Join(stagingName, part), part); err != nil {
			return err
		}
	}
	if err := durable.Sync(dataDir); err != nil {
		return err
	}
	return cmp.Or(target.RemoveAll(stagingName), durable.Sync(dataDir))
}

// copyStandalone copies some databaseFiles durably into the staging directory, in place of those of an earlier attempt.
// No link leads it out of a directory, because it may run as root.
func copyStandalone(ctx context.Context, from string, parts []string, target *os.Root, owner *syscall.Stat_t) error {
	var made []string
	for _, top := range parts {
		if err := target.RemoveAll(top); err != nil {
			return err
		}
		err := fs.WalkDir(os.DirFS(from), top, func(name string, entry fs.DirEntry, err error) error {
			if err = cmp.Or(err, ctx.Err()); err != nil {
				return err
			}
			if made = append(made, name); entry.IsDir() {
				return target.Mkdir(name, 0o700)
			}
			return copyInto(target, from, name)
		})
		if err != nil {
			return err
		}
	}
	for _, name := range append(made, ".") {
		f, err := target.Open(name)
		if err == nil {
			err = errors.Join(f.Chown(int(owner.Uid), int(owner.Gid)), f.Sync(), f.Close())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func copyInto(target *os.Root, from, name string) error {
	original, err := os.OpenInRoot(from, name)
	if err != nil {
		return err
	}
	defer original.Close()
	f, err := target.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, original)
	return errors.Join(err, f.Close())
}
