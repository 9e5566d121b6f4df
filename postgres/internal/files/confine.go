package files

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// The account can put a link in the place of any name in its directories, at any moment. So root gives it files only
// through an open directory, and opens none by such a link unless the account could write there itself.

// maxLinks is how many links a path may have, as in Linux.
const maxLinks = 40

// OpenDir opens a directory in which this process makes files for the account.
func (a Account) OpenDir(path string) (*os.Root, error) {
	dir, err := os.OpenRoot(path)
	if err != nil || !a.Other {
		return dir, err
	}
	if a.writesIn(dir) {
		return dir, nil
	}
	_ = dir.Close()
	top, rest, err := a.divide(path)
	if err != nil {
		return nil, err
	}
	outer, err := os.OpenRoot(top)
	if err != nil {
		return nil, err
	}
	defer func() { _ = outer.Close() }()
	if dir, err = outer.OpenRoot(rest); err != nil {
		return nil, a.misled(path, err)
	}
	return dir, nil
}

// Own makes the account the owner of a file or a directory. It follows no link out of a directory of the account.
func (a Account) Own(path string) error {
	if info, err := os.Stat(path); !a.Other || err == nil && a.owns(info) {
		return nil
	}
	top, rest, err := a.divide(path)
	if err != nil {
		return err
	}
	return a.beside(filepath.Join(top, rest), func(dir *os.Root, name string) error {
		if info, err := dir.Lstat(name); err == nil && info.Mode()&fs.ModeSymlink != 0 {
			return a.misled(path, syscall.ELOOP)
		}
		return dir.Lchown(name, int(a.UID), int(a.GID))
	})
}

// beside calls f with the open directory of a path, and the name in it.
func (a Account) beside(path string, f func(dir *os.Root, name string) error) error {
	path = filepath.Clean(path)
	dir, err := a.OpenDir(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	if err := f(dir, filepath.Base(path)); err != nil {
		return fmt.Errorf("in %s: %w", filepath.Dir(path), err)
	}
	return nil
}

// divide follows a path as far as the account cannot change it. top has no link, and rest is relative to it.
func (a Account) divide(path string) (top, rest string, _ error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", "", err
	}
	top, names := "/", strings.Split(path, "/")
	for links := 0; len(names) > 0; {
		info, err := os.Lstat(top)
		if err != nil {
			return "", "", err
		} else if a.writes(info) {
			break
		}
		next := filepath.Join(top, names[0])
		names = names[1:]
		target, err := os.Readlink(next)
		if err != nil {
			top = next
			continue
		}
		// Everybody can make a link in a directory such as /tmp.
		if link, err := os.Lstat(next); err != nil || a.owns(link) || links == maxLinks {
			return "", "", a.misled(path, syscall.ELOOP)
		}
		if links, names = links+1, append(strings.Split(target, "/"), names...); filepath.IsAbs(target) {
			top = "/"
		}
	}
	return top, filepath.Join(".", filepath.Join(names...)), nil
}

func (a Account) writesIn(dir *os.Root) bool {
	info, err := dir.Stat(".")
	return err == nil && a.writes(info)
}

// writes reports whether the account can replace the names of other users in a directory.
func (a Account) writes(dir fs.FileInfo) bool {
	stat, ok := dir.Sys().(*syscall.Stat_t)
	if !ok || stat.Uid == a.UID {
		return true
	}
	member := stat.Gid == a.GID || slices.Contains(a.groups, stat.Gid)
	return dir.Mode()&fs.ModeSticky == 0 && (dir.Mode()&0o002 != 0 || member && dir.Mode()&0o020 != 0)
}

func (a Account) misled(path string, err error) error {
	return fmt.Errorf("a link that user %s can change leads %s to a file of another user: %w: remove the link, or give "+
		"its target to %[1]s with chown", a.Name, path, err)
}
