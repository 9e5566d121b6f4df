package data

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

const (
	// keepingDir is the copy of KeepCopy until it is complete.
	keepingDir = "data.keeping"
	// keptTablespaces has the tablespaces inside of that copy. In their own places, pg_rewind would delete them.
	keptTablespaces = process.OwnPrefix + "tablespaces"
	// keepStep is how many bytes are copied between two looks at the context and at the room on the disk.
	keepStep = 64 << 20
	// keepRoom is how much room the copy leaves. The state of the node may be on the same disk.
	keepRoom = 4 * keepStep
)

// KeepCopy copies the data of a stopped server to a directory that is named as by SetAside. The copy has the
// tablespaces and the WAL inside, and a server can be started on it. A file system that shares blocks between files,
// such as XFS or Btrfs, needs neither time nor room for it.
func (st *Store) KeepCopy(ctx context.Context, now time.Time) (err error) {
	if err := errors.Join(st.Finish(), st.Server.StopLeftover()); err != nil {
		return err
	}
	if !st.Server.HasData() {
		return fmt.Errorf("%s has no whole database", st.Server.Data())
	}
	partial, kept := st.Server.Path(keepingDir), st.Server.Path(process.DataDir+"."+asideSuffix(now))
	if err := os.RemoveAll(partial); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(partial)) }()
	if err := st.copyData(ctx, partial); err != nil {
		return fmt.Errorf("copy the data to %s: %w", partial, err)
	}
	if err := st.Server.Programs().SyncData(ctx, partial); err != nil {
		return err
	}
	if err := files.Rename(partial, kept); err != nil {
		return err
	}
	st.Server.Log.Warn("kept a copy of the data before a rewind; remove it when you no longer need it", "directory", kept)
	return nil
}

// copyData copies the data directory, and what its links to tablespaces and to the WAL lead to.
func (st *Store) copyData(ctx context.Context, dir string) error {
	owner := st.Server.Account()
	if err := owner.MakeDir(dir); err != nil {
		return err
	}
	root, err := owner.OpenDir(dir) // this process may be root, and the server's user chooses the names
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	c := treeCopy{to: root, owner: owner}
	if err := c.tree(ctx, st.Server.Data(), ".", "."); err != nil {
		return err
	}
	for link, place := range Links(st.Server.Data()) {
		inside := link
		if err := root.Remove(link); err != nil {
			return err
		}
		if link != WalLink {
			inside = filepath.Join(keptTablespaces, filepath.Base(link))
			if err := errors.Join(c.dir(keptTablespaces), root.Symlink(filepath.Join("..", inside), link)); err != nil {
				return err
			}
		}
		names, err := contents(st.Server.Home, link, place)
		if err := errors.Join(err, c.dir(inside)); err != nil {
			return err
		}
		for _, name := range names {
			if err := c.tree(ctx, place, filepath.Base(name), inside); err != nil {
				return err
			}
		}
	}
	return nil
}

// treeCopy copies files into a directory, for an account. It follows no link out of a source or out of that directory.
type treeCopy struct {
	to    *os.Root
	owner files.Account
}

// tree copies name in the directory from to the same name in into, with all that is below it.
func (c treeCopy) tree(ctx context.Context, from, name, into string) error {
	source, err := os.OpenRoot(from)
	if err != nil {
		return err
	}
	defer func() { _ = source.Close() }()
	if info, err := source.Lstat(name); err != nil || !info.IsDir() { // WalkDir would follow a link
		return errors.Join(err, c.entry(ctx, source, name, into, info))
	}
	return fs.WalkDir(source.FS(), name, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		return errors.Join(err, c.entry(ctx, source, path, into, info))
	})
}

// entry copies a directory without its contents, a link or a file. It leaves out sockets, and an entry without info.
func (c treeCopy) entry(ctx context.Context, source *os.Root, name, into string, info fs.FileInfo) error {
	switch to := filepath.Join(into, name); {
	case info == nil:
	case info.IsDir():
		return c.dir(to)
	case info.Mode()&fs.ModeSymlink != 0:
		target, err := source.Readlink(name)
		if err != nil {
			return err
		}
		return c.to.Symlink(target, to)
	case info.Mode().IsRegular():
		return c.file(ctx, source, name, to)
	}
	return nil
}

func (c treeCopy) dir(name string) error {
	if err := c.to.Mkdir(name, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return c.own(name)
}

func (c treeCopy) own(name string) error {
	if !c.owner.Other {
		return nil
	}
	return c.to.Lchown(name, int(c.owner.UID), int(c.owner.GID))
}

func (c treeCopy) file(ctx context.Context, source *os.Root, name, to string) (err error) {
	in, err := source.Open(name)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := c.to.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, out.Close(), c.own(to)) }()
	for ctx.Err() == nil {
		var disk syscall.Statfs_t
		if syscall.Statfs(c.to.Name(), &disk) == nil && disk.Blocks > 0 &&
			float64(disk.Bavail)*float64(disk.Bsize) < keepRoom {
			return fmt.Errorf("less than %d MB are left: %w", keepRoom>>20, syscall.ENOSPC)
		}
		if _, err := io.CopyN(out, in, keepStep); errors.Is(err, io.EOF) { // Linux shares the blocks if it can
			return nil
		} else if err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}
