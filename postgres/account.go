package postgres

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/durable"
)

// account is the operating system user that runs PostgreSQL.
type account struct {
	name     string
	home     string
	uid, gid uint32
	groups   []uint32 // supplementary ones, which may own the key for TLS
	other    bool     // not the user of this process, which is root
}

// findAccount returns the account for name; "" means the default.
func findAccount(name string) (account, error) {
	self, err := user.Current()
	if err != nil {
		return account{}, fmt.Errorf("find the user of this process: %w", err)
	}
	if os.Geteuid() != 0 {
		if name != "" && name != self.Username {
			return account{}, fmt.Errorf("cannot run PostgreSQL as user %s: this process runs as %s, and only root can "+
				"start programs as another user", name, self.Username)
		}
		return account{name: self.Username, home: cmp.Or(os.Getenv("HOME"), self.HomeDir), uid: uint32(os.Geteuid()),
			gid: uint32(os.Getegid())}, nil
	}
	if name == "" {
		name = DefaultUser
	}
	found, err := user.Lookup(name)
	if err != nil {
		return account{}, fmt.Errorf("PostgreSQL refuses to run as root, and there is no user %s to run it: "+
			"create this user, or name another one", name)
	}
	uid, err := strconv.ParseUint(found.Uid, 10, 32)
	if err != nil {
		return account{}, fmt.Errorf("user %s: %w", name, err)
	}
	gid, err := strconv.ParseUint(found.Gid, 10, 32)
	if err != nil {
		return account{}, fmt.Errorf("user %s: %w", name, err)
	}
	if uid == 0 {
		return account{}, fmt.Errorf("PostgreSQL refuses to run as root: name another user than %s", name)
	}
	a := account{name: name, home: found.HomeDir, uid: uint32(uid), gid: uint32(gid), other: true}
	groups, err := found.GroupIds()
	if err != nil {
		return account{}, fmt.Errorf("find the groups of user %s: %w", name, err)
	}
	for _, group := range groups {
		if id, err := strconv.ParseUint(group, 10, 32); err == nil {
			a.groups = append(a.groups, uint32(id))
		}
	}
	return a, nil
}

// ownerOf returns the account that a file belongs to.
func ownerOf(path string) (account, error) {
	info, err := os.Stat(path)
	if err != nil {
		return account{}, err
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return account{}, fmt.Errorf("%s: this system does not show the owner", path)
	}
	return account{uid: stat.Uid, gid: stat.Gid, other: os.Geteuid() == 0 && stat.Uid != 0}, nil
}

// credential makes a program run as the account.
func (a account) credential() *syscall.Credential {
	if !a.other {
		return nil
	}
	return &syscall.Credential{Uid: a.uid, Gid: a.gid, Groups: a.groups}
}

// own makes the account the owner of a file.
func (a account) own(path string) error {
	if !a.other {
		return nil
	}
	return os.Chown(path, int(a.uid), int(a.gid))
}

// writeFile replaces a file of the account, which alone can read it.
func (a account) writeFile(path string, data []byte) error {
	return a.writeFrom(path, bytes.NewReader(data))
}

// writeFrom is writeFile for contents of any size. Unlike durable.Replace it follows no link, because this
// process may be root.
func (a account) writeFrom(path string, data io.Reader) error {
	temp := path + durable.TempSuffix
	f, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, data)
	if err == nil {
		err = f.Sync()
	}
	if closeErr := f.Close(); err == nil {
		err = closeErr
	}
	if err == nil {
		err = a.own(temp)
	}
	if err == nil {
		err = durable.Rename(temp, path)
	}
	return err
}

// makeDir makes a directory of the account unless it exists.
func (a account) makeDir(path string) error {
	if err := os.Mkdir(path, 0o700); err != nil && !os.IsExist(err) {
		return err
	}
	return a.own(path)
}

// checkParents returns an error if the account cannot reach dir.
func (a account) checkParents(dir string) error {
	if !a.other {
		return nil
	}
	for parent := filepath.Dir(dir); ; parent = filepath.Dir(parent) {
		info, err := os.Stat(parent)
		if err != nil {
			return err
		}
		enter := fs.FileMode(0o001)
		if s, ok := info.Sys().(*syscall.Stat_t); ok && s.Uid == a.uid {
			enter = 0o100
		} else if ok && (s.Gid == a.gid || slices.Contains(a.groups, s.Gid)) {
			enter = 0o010
		}
		if info.Mode()&enter == 0 {
			return fmt.Errorf("user %s, who runs PostgreSQL, cannot enter %s: allow it with chmod o+x %s", a.name, parent,
				parent)
		}
		if parent == filepath.Dir(parent) {
			return nil
		}
	}
}
