package files

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/durable"
)

// Account is the operating system user that runs PostgreSQL.
type Account struct {
	Name     string
	Home     string
	UID, GID uint32
	groups   []uint32 // supplementary ones, which may own the key for TLS
	Other    bool     // not the user of this process, which is root
	Env      []string // the variables that its programs need to find its Name
}

// FindAccount returns the account for name. "" means the user of this process, or forRoot if that is root.
func FindAccount(name, forRoot string) (Account, error) {
	if os.Geteuid() != 0 {
		own, err := self()
		if err == nil && name != "" && name != own.Name {
			err = fmt.Errorf("cannot run PostgreSQL as user %s: this process runs as %s, and only root can start programs as "+
				"another user", name, own.Name)
		}
		if err != nil {
			return Account{}, err
		}
		return own, nil
	}
	if name == "" {
		name = forRoot
	}
	found, err := user.Lookup(name)
	if err != nil {
		return Account{}, fmt.Errorf("PostgreSQL refuses to run as root, and there is no user %s to run it: "+
			"create this user, or name another one", name)
	}
	uid, badUID := strconv.ParseUint(found.Uid, 10, 32)
	gid, badGID := strconv.ParseUint(found.Gid, 10, 32)
	if err := cmp.Or(badUID, badGID); err != nil {
		return Account{}, fmt.Errorf("user %s: %w", name, err)
	}
	if uid == 0 {
		return Account{}, fmt.Errorf("PostgreSQL refuses to run as root: name another user than %s", name)
	}
	a := Account{Name: name, Home: found.HomeDir, UID: uint32(uid), GID: uint32(gid), Other: true}
	groups, err := found.GroupIds()
	if err != nil {
		return Account{}, fmt.Errorf("find the groups of user %s: %w", name, err)
	}
	for _, group := range groups {
		if id, err := strconv.ParseUint(group, 10, 32); err == nil {
			a.groups = append(a.groups, uint32(id))
		}
	}
	return a, nil
}

// OwnerOf returns the account that a file belongs to.
func OwnerOf(path string) (Account, error) {
	info, err := os.Stat(path)
	if err != nil {
		return Account{}, err
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return Account{}, fmt.Errorf("%s: this system does not show the owner", path)
	}
	return Account{UID: stat.Uid, GID: stat.Gid, Other: os.Geteuid() == 0 && stat.Uid != 0}, nil
}

// Credential makes a program run as the account.
func (a Account) Credential() *syscall.Credential {
	if !a.Other {
		return nil
	}
	return &syscall.Credential{Uid: a.UID, Gid: a.GID, Groups: a.groups}
}

// WriteFile replaces a file of the account, which alone can read it.
func (a Account) WriteFile(path string, data []byte) error {
	return a.WriteFrom(path, bytes.NewReader(data))
}

// WriteFrom is WriteFile for contents of any size.
func (a Account) WriteFrom(path string, data io.Reader) error {
	return a.beside(path, func(dir *os.Root, name string) error {
		if err := a.write(dir, name+durable.TempSuffix, data, true); err != nil {
			return err
		} else if err := dir.Rename(name+durable.TempSuffix, name); err != nil {
			return err
		}
		return durable.Sync(filepath.Dir(path))
	})
}

// write writes a new file of the account. It removes a regular file of that name, which may be another user's.
func (a Account) write(dir *os.Root, name string, data io.Reader, sync bool) error {
	if old, err := dir.Lstat(name); err == nil && old.Mode().IsRegular() {
		if err := dir.Remove(name); err != nil {
			return err
		}
	}
	f, err := a.create(dir, name)
	if err != nil {
		return err
	}
	if _, err = io.Copy(f, data); err == nil && sync {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// Create makes a file of the account that must not exist, and opens it for writing.
func (a Account) Create(path string) (f *os.File, err error) {
	err = a.beside(path, func(dir *os.Root, name string) error {
		f, err = a.create(dir, name)
		return err
	})
	return f, err
}

func (a Account) create(dir *os.Root, name string) (*os.File, error) {
	f, err := dir.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil || !a.Other {
		return f, err
	}
	if err := f.Chown(int(a.UID), int(a.GID)); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// MakeDir makes a directory of the account unless it exists.
func (a Account) MakeDir(path string) error {
	if !Exists(path) {
		err := a.beside(path, func(dir *os.Root, name string) error { return dir.Mkdir(name, 0o700) })
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return a.Own(path)
}

// KeepPrivate makes path a directory that only the account can enter. It changes nothing if that is so. A file
// of that name is renamed.
func (a Account) KeepPrivate(path string) error {
	info, err := os.Stat(path)
	if err == nil && info.IsDir() && info.Mode().Perm() == 0o700 && a.owns(info) {
		return nil
	}
	if err == nil && !info.IsDir() || errors.Is(err, os.ErrNotExist) && IsLink(path) {
		if err := os.Rename(path, durable.AsideName(path, "found")); err != nil {
			return err
		}
	}
	if err := a.MakeDir(path); err != nil {
		return err
	}
	if !a.Other { // the mode may keep this process from opening it
		return os.Chmod(path, 0o700) //nolint:gosec // a directory
	}
	dir, err := a.OpenDir(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Chmod(".", 0o700), dir.Close())
}

// CanRead reports whether a file is the account's, and its mode lets the account read it.
func (a Account) CanRead(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&0o400 != 0 && a.owns(info)
}

// owns reports whether Own would leave the owner of a file as it is.
func (a Account) owns(file os.FileInfo) bool {
	stat, ok := file.Sys().(*syscall.Stat_t)
	return !a.Other || !ok || stat.Uid == a.UID
}

// CheckParents returns an error if the account cannot reach dir.
func (a Account) CheckParents(dir string) error {
	if !a.Other {
		return nil
	}
	for parent := filepath.Dir(dir); ; parent = filepath.Dir(parent) {
		info, err := os.Stat(parent)
		if err != nil {
			return err
		}
		enter := fs.FileMode(0o001)
		if s, ok := info.Sys().(*syscall.Stat_t); ok && s.Uid == a.UID {
			enter = 0o100
		} else if ok && (s.Gid == a.GID || slices.Contains(a.groups, s.Gid)) {
			enter = 0o010
		}
		if info.Mode()&enter == 0 {
			return fmt.Errorf("user %s, who runs PostgreSQL, cannot enter %s: allow it with chmod o+x %s", a.Name, parent,
				parent)
		}
		if parent == filepath.Dir(parent) {
			return nil
		}
	}
}

// CopyFile copies a file durably. It follows no link, because this process may be root.
func (a Account) CopyFile(from, to string) error {
	f, err := os.OpenFile(from, os.O_RDONLY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	return errors.Join(a.WriteFrom(to, f), f.Close())
}

// ReadFile reads a file of the account. It refuses that of another user, to which the account may have made a link.
func (a Account) ReadFile(path string) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() || !a.owns(info) {
		return nil, fmt.Errorf("%s is no file of the user %s", path, a.Name)
	}
	return io.ReadAll(f)
}

// Listen listens on a Unix socket that only the account and root can use, whatever the umask is.
func (a Account) Listen(path string) (l net.Listener, err error) {
	err = a.beside(path, func(dir *os.Root, name string) error {
		if err := dir.Remove(name); err != nil && !os.IsNotExist(err) {
			return err
		}
		if l, err = net.Listen("unix", path); err != nil {
			return err
		}
		if err = dir.Chmod(name, 0o600); err == nil && a.Other {
			err = dir.Lchown(name, int(a.UID), int(a.GID))
		}
		return err
	})
	if err != nil && l != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, err
}

// WriteUnsynced writes a file of the account that need not survive a crash. It follows no link.
func (a Account) WriteUnsynced(path string, data []byte) error {
	return a.beside(path, func(dir *os.Root, name string) error {
		return a.write(dir, name, bytes.NewReader(data), false)
	})
}
