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
	acl      acl // replaces perm, whose group bits would be its mask
}

// ownedFile is a file of the operating system.
type ownedFile interface {
	Stat() (fs.FileInfo, error)
	Chown(uid, gid int) error
	Fd() uintptr
	Name() string
}

// AccessOf returns the access that log, the open part in dir, grants. The group and the others keep theirs only
// if they may write both the file and the directory: then several users take turns on one volume. An ACL is kept
// as it is.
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
	if a.acl, err = readACL(owned); err != nil || a.acl != nil {
		return a, err
	}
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
// system has no permissions. An ACL stays unchanged.
func (a Access) Restrict(file vfs.File) error {
	if a.acl != nil {
		return nil
	}
	return unlessRefused(file.Chmod(a.perm))
}

func unlessRefused(err error) error {
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}

// OnNewFiles returns a file system that gives this access to the files that it creates, as far as the process may.
func (a Access) OnNewFiles(fsys vfs.FS) vfs.FS {
	if a.perm == Perm && a.uid == os.Geteuid() && a.acl == nil {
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
	if err := f.access.grant(file, owned); err != nil {
		return nil, errors.Join(err, file.Close(), f.Remove(name))
	}
	return file, nil
}

// grant gives this access to a new file, which only its creator can use so far.
func (a Access) grant(file vfs.File, owned ownedFile) error {
	hasOwner := owned.Chown(a.uid, a.gid) == nil
	hasGroup := hasOwner || owned.Chown(-1, a.gid) == nil
	if a.acl != nil {
		info, err := owned.Stat()
		if err != nil {
			return err
		}
		if uid, _ := userAndGroup(info); uid != a.uid {
			a.acl = a.acl.withFormerOwner(a.uid)
		}
		if !hasGroup {
			a.acl = a.acl.withFormerGroup(a.gid)
		}
		return unlessRefused(writeACL(owned, a.acl))
	}
	if !hasGroup && a.perm&othersWrite == 0 {
		a.perm = Perm // the file has another group, which had no access
	}
	if a.perm != Perm { // the group's bits would enable an ACL that the file has inherited from the directory
		if err := unlessRefused(writeACL(owned, nil)); err != nil {
			return err
		}
	}
	return a.Restrict(file)
}
