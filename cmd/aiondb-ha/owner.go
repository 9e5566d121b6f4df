package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/jsonlstore"
)

// A service cannot read the files that root leaves in its directory. So root writes there with the rights of the
// owner, instead of giving files away afterwards: then the kernel keeps that user's links from reaching other files.

// owner is the user and group of a file or directory.
type owner struct {
	uid, gid int
	of       string // the path that they own
}

// ownerOf returns the owner of the first path that exists and is not root's. Without one, its uid is 0.
func ownerOf(paths ...string) owner {
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil {
			if o := ownerIn(info, path); o.uid != 0 {
				return o
			}
		}
	}
	return owner{}
}

func ownerIn(info fs.FileInfo, path string) owner {
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return owner{}
	}
	return owner{int(stat.Uid), int(stat.Gid), path}
}

func (o owner) String() string {
	if u, err := user.LookupId(strconv.Itoa(o.uid)); err == nil {
		return "the user " + term.Safe(u.Username)
	}
	return "the user " + strconv.Itoa(o.uid)
}

// groups returns the groups that a process of the user has.
func (o owner) groups() []int {
	groups := []int{o.gid}
	if u, err := user.LookupId(strconv.Itoa(o.uid)); err == nil {
		ids, _ := u.GroupIds() // a missing group only takes rights away
		for _, id := range ids {
			if gid, err := strconv.Atoi(id); err == nil {
				groups = append(groups, gid)
			}
		}
	}
	return groups
}

// existingParent returns the nearest directory above path that exists.
func existingParent(path string) string {
	for {
		parent := filepath.Dir(filepath.Clean(path))
		if _, err := os.Stat(parent); err == nil || parent == path {
			return parent
		}
		path = parent
	}
}

// asOwnerOfFile calls write, which creates or replaces path, for the owner of that file or else of its directory.
func (a *app) asOwnerOfFile(path string, write func() error) error {
	if err := checkLinks(path); err != nil {
		return err
	}
	o := ownerOf(existingParent(path))
	if info, err := os.Stat(path); err == nil {
		o = ownerIn(info, path)
	}
	return a.create(o, path, true, write)
}

// asOwnerOfCopy calls write, which copies the log at from to a new one at to. That belongs to the owner of an empty
// directory in its place. Otherwise it belongs to the owner of the source, unless the directory above it is private to
// another user.
func (a *app) asOwnerOfCopy(from, to string, write func() error) error {
	if err := errors.Join(checkLinksIn(from), checkLinks(to)); err != nil {
		return err
	}
	log := filepath.Join(from, jsonlstore.LogFile)
	o := ownerOf(to, existingParent(to), log, from)
	if source := ownerOf(log, from); os.Geteuid() == 0 && o.of != to && source.uid != 0 && source.shares(o.of) {
		o = source
	}
	if o.of != to && o.of != existingParent(to) && os.Geteuid() != 0 {
		return write() // a user's own copy of another user's log
	}
	return a.create(o, to, ownerOf(from).uid != o.uid || behindRoot(from) || behindRoot(to), write)
}

// asOwnerOfLog calls write, which changes the state directory dir, for the owner of the log.
func (a *app) asOwnerOfLog(dir string, write func() error) error {
	if err := checkLinksIn(dir); err != nil {
		return err
	}
	o := ownerOf(filepath.Join(dir, jsonlstore.LogFile), filepath.Join(dir, jsonlstore.StateFile), dir)
	return a.as(o, behindRoot(dir), write)
}

// checkRootOwns rejects, for root, a directory of another user as the place for files that must be written as root.
// path may be "", or not exist yet.
func checkRootOwns(path string) error {
	if path == "" || os.Geteuid() != 0 {
		return nil
	}
	if _, err := os.Stat(path); err != nil {
		path = existingParent(path)
	}
	if o := ownerOf(path); o.uid != 0 {
		return fmt.Errorf("%s belongs to %s, who could not read what root writes there: "+
			"choose a directory of root, and give it to that user afterwards with chown -R", term.Safe(path), o)
	}
	return nil
}

// create calls write, which creates path for o. In a directory that only root can change, root writes and then
// hands path over.
func (a *app) create(o owner, path string, readAll bool, write func() error) error {
	parent := existingParent(path)
	if o.uid == 0 || os.Geteuid() != 0 || !onlyRootWrites(parent, o) {
		return a.as(o, readAll, write)
	}
	dir, err := os.OpenRoot(parent)
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }() // read only
	name, err := filepath.Rel(parent, path)
	if err == nil {
		err = write()
	}
	if err != nil {
		return err
	}
	if err := o.give(dir, name); err != nil {
		return fmt.Errorf("%s is complete, but still belongs to root: %w: run chown -R %d:%d on it",
			term.Safe(path), err, o.uid, o.gid)
	}
	return nil
}

// onlyRootWrites reports whether dir is root's, and closed to writes by o.
func onlyRootWrites(dir string, o owner) bool {
	info, err := os.Stat(dir)
	return err == nil && ownerIn(info, dir).uid == 0 && !o.shares(dir)
}

// shares reports whether o may write dir as a member of its group, or as one of the others.
func (o owner) shares(dir string) bool {
	const byGroup, byOthers = 0o020, 0o002
	info, err := os.Stat(dir)
	return err == nil &&
		(info.Mode()&byOthers != 0 || info.Mode()&byGroup != 0 && slices.Contains(o.groups(), ownerIn(info, dir).gid))
}

// give gives o what root has just created as name in dir, with the directories on the way. A directory comes after its
// files, so that o cannot exchange them meanwhile.
func (o owner) give(dir *os.Root, name string) error {
	info, err := dir.Lstat(name)
	if err != nil || ownerIn(info, name).uid != 0 {
		return err // it existed before, and o may have put anything into it
	}
	var entries []fs.DirEntry
	if info.IsDir() {
		if entries, err = fs.ReadDir(dir.FS(), name); err != nil {
			return err
		}
	}
	for _, entry := range entries {
		err = errors.Join(err, dir.Lchown(filepath.Join(name, entry.Name()), o.uid, o.gid))
	}
	for ; name != "."; name = filepath.Dir(name) {
		err = errors.Join(err, dir.Lchown(name, o.uid, o.gid))
	}
	return err
}

// as calls write with the rights of o if this process is root's. With readAll, write can still read every file. Other
// users cannot create files for o, and get a warning.
func (a *app) as(o owner, readAll bool, write func() error) error {
	switch self := os.Geteuid(); {
	case o.uid == 0 || o.uid == self:
		return write()
	case self != 0:
		err := write()
		if err == nil {
			fmt.Fprintf(a.stderr, "%s belongs to %s, and new files belong to you. If that user needs them, "+
				"change their owner with chown.\n", term.Safe(o.of), o)
		}
		return err
	}
	leave, err := o.enter(readAll)
	if err != nil {
		return fmt.Errorf("%s belongs to %s, and this process cannot act as that user (%w): "+
			"run the command with sudo -u '#%d'", term.Safe(o.of), o, err, o.uid)
	}
	if err = errors.Join(write(), leave()); errors.Is(err, fs.ErrPermission) {
		err = fmt.Errorf("%w; the command has the rights of %s, who owns %s: give that user the file, with chown",
			err, o, term.Safe(o.of))
	}
	return err
}
