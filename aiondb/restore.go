package aiondb

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/aiondb/aiondb-ha/aiondb/internal/inventory"
	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
)

// IsBackup reports whether a directory is the result of Tool.Backup or Tool.Release, or a part of one.
func IsBackup(dir string) bool { return inventory.Has(dir) }

// BackupCheck says how much Tool.CheckBackup has proved.
type BackupCheck struct {
	// Listed means that the backup has a list of its files with their checksums. Without one, the check covers the
	// lengths of the log segments and the checksums of the records.
	Listed bool `json:"listed"`
	// Used means that a standalone server has written to the directory, so that its end may be missing unnoticed.
	Used bool `json:"used"`
	// Checked means that a server has started from a copy.
	Checked bool `json:"checked"`
}

// CheckBackup makes the checks of a restore, and only reads dir. With Bin it needs space for a temporary copy beside
// dir, or in os.TempDir if it cannot write there.
func (t Tool) CheckBackup(ctx context.Context, dir string) (c BackupCheck, err error) {
	if dir = resolve(dir); !IsBackup(dir) {
		return c, fmt.Errorf("%s is missing: this is no backup of aiondb-ha, or an incomplete one",
			filepath.Join(dir, inventory.Origin))
	}
	size := inventory.Bytes(dir)
	found, err := checkInventory(dir, t.watch(ctx, "comparing checksums", size))
	if c.Listed, c.Used = found.Listed, found.Used; err != nil {
		return c, err
	}
	if t.Bin == "" {
		return c, mirror.VerifyPlain(dir)
	}
	start, err := t.starter(ctx)
	if err != nil {
		return c, err
	}
	trial, err := os.MkdirTemp(filepath.Dir(dir), partialPrefix)
	if err != nil {
		if trial, err = os.MkdirTemp("", partialPrefix); err != nil {
			return c, err
		}
	}
	defer func() { err = errors.Join(err, os.RemoveAll(trial)) }()
	if err := checkSpace(trial, trialCopies*size); err != nil {
		return c, fmt.Errorf("copy the backup for a trial start: %w", err)
	}
	t.tell("copying", 0, 0)
	_, err = mirror.Adopt(trial, dir, start)
	c.Checked = err == nil
	return c, err
}

// checkInventory refuses a backup of which a file is cut, missing or changed.
func checkInventory(dir string, watch io.Writer) (inventory.Result, error) {
	found, err := inventory.Check(dir, watch)
	if !errors.Is(err, inventory.ErrMismatch) {
		return found, err
	}
	if !found.Listed { // only the records can show which file it is
		if cause := mirror.VerifyPlain(dir); cause != nil {
			err = fmt.Errorf("%w: %w", err, cause)
		}
	}
	return found, fmt.Errorf("%w: copy it again, or use another backup. If you have changed it on purpose, or accept "+
		"missing rows, remove %s from a copy, create the directory wal/pages in it, and adopt that", err, inventory.Pattern)
}
