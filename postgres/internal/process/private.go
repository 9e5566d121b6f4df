package process

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// groupWrite is the bit of a mode that lets the group write.
const groupWrite = 0o020

// CloseToGroup undoes what the fsGroup of a pod does at each mount: it lets the group write to every file. PostgreSQL
// then refuses its data directory and its key, and libpq ignores the password. Rights to read only are an operator's
// choice, and stay.
func CloseToGroup(h *Home) error {
	signs := []string{h.Path(PassFile), h.Data()}
	if !slices.ContainsFunc(signs, groupWrites) {
		return nil
	}
	h.Log.Info("the group may write to the files of PostgreSQL, which refuses that: closing them to the group",
		"in", h.Dir)
	// The separator lets a link to the directory count. The signs come last, so that the work goes on after a crash.
	err := filepath.WalkDir(h.Dir+string(filepath.Separator), func(path string, _ fs.DirEntry, err error) error {
		if err == nil && !slices.Contains(signs, path) {
			err = closeFile(path)
		}
		if errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist) { // another user's file, or one that has gone
			return nil
		}
		return err
	})
	if err == nil {
		err = errors.Join(closeFile(signs[0]), closeFile(signs[1]))
	}
	if err != nil {
		return fmt.Errorf("close the files in %s to the group: %w: they must belong to user %s", h.Dir, err,
			h.Account().Name)
	}
	return nil
}

// groupWrites reports whether the group may write to a file or a directory. A link is neither.
func groupWrites(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && (info.IsDir() || info.Mode().IsRegular()) && info.Mode()&groupWrite != 0
}

// closeFile takes all rights from the group if it may write. It reads and sets the mode of one open file, because this
// process may be root, and the server's user could put a link in its place.
func closeFile(path string) error {
	if !groupWrites(path) {
		return nil
	}
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || info.Mode()&groupWrite == 0 {
		return err
	}
	return f.Chmod(info.Mode() &^ 0o070)
}
