package fileutil

import (
	"errors"
	"io/fs"
	"os"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// Permission bits.
const (
	groupWrite      fs.FileMode = 0o020
	groupReadWrite  fs.FileMode = 0o060
	othersWrite     fs.FileMode = 0o002
	othersReadWrite fs.FileMode = 0o006
)

// Access says who may use the files of a state directory.
type Access struct {
	perm     fs.FileMode
	uid, gid int
}

// ownedFile is a file of the operating system.
type ownedFile interface {
	Stat() (fs.FileInfo, error)
	Chown(uid, gid int) error
}

// AccessOf returns the access that log, the open part in dir, grants. The group and the others keep theirs only
// if they may write both the file and the directory: then several users take turns on one volume.
func AccessOf(fsys vfs.FS, dir string, log vfs.File) (Access, error) {
	a := Access{perm: Perm, uid: os.Geteuid(), gid: os.Getegid()}
	owned, is := log.(ownedFile)
	if !is {
		return a, nil
	}
	file, err := owned.Stat()
	if err != nil {
		return a, err
	}
	parent, err := fsys.Stat(dir)
	if err != nil {
		return a, err
	}
	a.uid, a.gid = userAndGroup(file)
	both := file.Mode() & parent.Mode
	if both&groupWrite != 0 {
		a.perm |= groupReadWrite
	}
	if both&othersWrite != 0 {
		a.perm |= othersReadWrite
	}
	return a, nil
}

// Restrict removes all other permissions from a file. It is no error if only the owner may do that, or if the file
// system has no permissions.
func (a Access) Restrict(file vfs.File) error {
	err := file.Chmod(a.perm)
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}

// OnNewFiles returns a file system that gives this access to the files that it creates, as far as the process may.
func (a Access) OnNewFiles(fsys vfs.FS) vfs.FS {
	if a.perm == Perm && a.uid == os.Geteuid() {
		return fsys
	}
	return accessFS{fsys, a}
}

type accessFS struct {
	vfs.FS
	access Access
}

// Create implements vfs.FS.
func (f accessFS) Create(name string, perm fs.FileMode) (vfs.File, error) {
	file, err := f.FS.Create(name, perm)
	owned, is := file.(ownedFile)
	if err != nil || !is {
		return file, err
	}
	a := f.access
	if owned.Chown(a.uid, a.gid) != nil && owned.Chown(-1, a.gid) != nil && a.perm&othersWrite == 0 {
		a.perm = Perm // the file has another group, which had no access
	}
	if err := a.Restrict(file); err != nil {
		return nil, errors.Join(err, file.Close(), f.Remove(name))
	}
	return file, nil
}
