package daemon

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/aiondb/aiondb-ha/fencing/leasefile"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/settings"
)

// leaseCopyMax is more bytes than a lease file has.
const leaseCopyMax = 1 << 20

// inspectFiles checks that the node can write its directories, its floor and its lease file.
func inspectFiles(s settings.Settings) (found engines.Findings) {
	c := s.Node
	dirs := []string{c.StateDir()}
	if engine, err := engines.Named(s.Engine); err == nil && !c.Witness {
		dirs = append(dirs, filepath.Join(c.DataDir, engine.Dir))
	}
	for i := range dirs {
		dirs[i], _ = nearest(dirs[i])
	}
	for _, dir := range slices.Compact(dirs) {
		found.Add(engines.ThisMachine, "data_dir", checkWritable(dir, unix.X_OK))
	}
	if c.FencingTokenPath != "" {
		found.Add(engines.ThisMachine, "fencing_token_path", checkFloor(c.FencingTokenPath))
	}
	if lease := c.LeaseFile; lease != "" {
		if !filepath.IsAbs(lease) {
			lease = filepath.Join(c.StateDir(), lease)
		}
		found.Add(engines.ThisMachine, "lease_file", checkLease(lease))
	}
	return found
}

// nearest returns path, or the closest directory above it that this user can see.
func nearest(path string) (string, fs.FileInfo) {
	for ; ; path = filepath.Dir(path) {
		if _, err := os.Lstat(path); err == nil || path == filepath.Dir(path) {
			info, _ := os.Stat(path) // nil for a broken link
			return path, info
		}
	}
}

// checkWritable fails unless this user can write to path, and has the rights in more.
func checkWritable(path string, more uint32) error {
	switch err := unix.Access(path, unix.W_OK|more); {
	case err == nil:
		return nil
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("cannot write to %s: %w: give it to the user of the node", path, err)
	default:
		return fmt.Errorf("cannot write to %s: %w: mount a writable file system there", path, err)
	}
}

// checkCreatable fails if the node cannot create a file. A service manager may still create a missing directory for
// it, but not on a read-only file system.
func checkCreatable(file string) error {
	dir, info := nearest(filepath.Dir(file))
	err := checkWritable(dir, unix.X_OK)
	if (dir != filepath.Dir(file) || info == nil) && !errors.Is(err, syscall.EROFS) {
		return nil
	}
	return err
}

// checkFloor fails if the node cannot replace the file of its floor.
func checkFloor(path string) error {
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return fmt.Errorf("%s is a directory: name a file", path)
	}
	return checkCreatable(path)
}

// checkLease fails if the node can neither create its lease file nor take it over.
func checkLease(path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return checkCreatable(path)
	}
	if !info.Mode().IsRegular() || errors.Is(takeOverCopy(path), leasefile.ErrNotLeaseFile) {
		return fmt.Errorf("%s is %w: remove it or choose another path", path, leasefile.ErrNotLeaseFile)
	}
	return checkWritable(path, unix.R_OK)
}

// takeOverCopy does to a copy of a lease file what a start does to the file, which a running node may use.
func takeOverCopy(path string) (err error) {
	original, err := os.Open(path)
	if err != nil {
		return err
	}
	defer original.Close()
	temp, err := os.CreateTemp("", "aiondb-ha-check-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, temp.Close(), os.Remove(temp.Name())) }()
	if _, err := io.Copy(temp, io.LimitReader(original, leaseCopyMax)); err != nil {
		return err
	}
	w, _, err := leasefile.Create(temp.Name(), pace.Patience)
	if err != nil {
		return err
	}
	return w.Close()
}
