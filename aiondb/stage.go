package aiondb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
)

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
	return cmp.Or(checkUnused(from), err)
}

// StageAdoption copies a backup, or the database of a stopped standalone server, into the data directory of a node that
// has never run. That node adopts it at its start. The copy replaces an earlier one, and belongs to the owner of
// dataDir. The original is only read.
func StageAdoption(ctx context.Context, from, dataDir string) error {
	from, dataDir = resolve(from), resolve(dataDir)
	if node, err := Owner(dataDir); err != nil || node != "" || from == dataDir {
		return cmp.Or(err, fmt.Errorf("%s is in use: choose a new data directory", dataDir))
	}
	before, err := fingerprint(from)
	if err = cmp.Or(CheckAdoption(from), err); err != nil {
		return err
	} else if err := copyStandalone(ctx, from, dataDir); err != nil {
		return fmt.Errorf("copy %s: %w", from, err)
	}
	if after, err := fingerprint(from); err != nil || after != before {
		return cmp.Or(err, fmt.Errorf("a server has written to %s meanwhile: stop it, and repeat this", from))
	}
	return nil
}

// copyStandalone copies the databaseFiles durably. No link leads it out of a directory, because it may run as root.
func copyStandalone(ctx context.Context, from, to string) error {
	var owner syscall.Stat_t
	target, err := os.OpenRoot(to)
	if err != nil {
		return err
	}
	defer func() { _ = target.Close() }()
	if err := syscall.Stat(to, &owner); err != nil {
		return err
	}
	var made []string
	for _, top := range databaseFiles() {
		if err := target.RemoveAll(top); err != nil {
			return err
		}
		err := fs.WalkDir(os.DirFS(from), top, func(name string, entry fs.DirEntry, err error) error {
			if name == top && errors.Is(err, fs.ErrNotExist) { // the adoption knows whether it needs that one
				return nil
			} else if err = cmp.Or(err, ctx.Err()); err != nil {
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
