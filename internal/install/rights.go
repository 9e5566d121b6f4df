package install

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/postgres"
)

const (
	// unitDir has the changes to the units of systemd.
	unitDir = "/etc/systemd/system"
	// passable is the mode of a directory that PostgreSQL's user must pass, if the node runs as root.
	passable = 0o711
)

// dropIn writes an addition to a service of the package.
func (m *Machine) dropIn(unit, name, text string) error {
	dir := filepath.Join(unitDir, unit+".service.d")
	if err := os.MkdirAll(dir, 0o755); err != nil { //nolint:gosec // G301: as systemd makes it
		return err
	}
	return place(filepath.Join(dir, name+".conf"), []byte("# `aiondb-ha setup` writes this file.\n"+text), 0o644, self,
		os.Rename)
}

// writable returns the lines of a unit that let it write to directories. It also starts while they are missing.
func writable(dirs ...string) (lines string) {
	for _, dir := range dirs {
		if dir != "" {
			lines += `ReadWritePaths="-` + strings.NewReplacer(`%`, `%%`, `\`, `\\`, `"`, `\"`).Replace(dir) + "\"\n"
		}
	}
	return lines
}

// checkVisible rejects a directory that the sandbox of the service hides, or that no unit can name.
func (m *Machine) checkVisible(dir string) error {
	target, _ := filepath.EvalSymlinks(dir) // it may not exist yet
	for _, hidden := range []string{"/home/", "/root/", "/run/user/", "/tmp/", "/var/tmp/"} {
		if m.Service != nil && strings.HasPrefix(cmp.Or(target, dir)+"/", hidden) {
			return fmt.Errorf("the service cannot see %s, because its unit hides %s: use a place such as /srv", dir, hidden)
		}
	}
	if strings.ContainsAny(dir, "\r\n") {
		return fmt.Errorf("%q has a line break: use another name", dir)
	}
	return nil
}

// serviceWrites reports whether a directory is on a writable mount in the sandbox of the running node.
func serviceWrites(ctx context.Context, dir string) bool {
	const readOnly = 1 // among the flags of a mount
	pid, err := exec.CommandContext(ctx, "systemctl", "show", "--value", "--property=MainPID", nodeUnit).Output()
	target, _ := filepath.EvalSymlinks(dir) // NFS may refuse root
	var mount syscall.Statfs_t
	inside := filepath.Join("/proc", strings.TrimSpace(string(pid)), "root", cmp.Or(target, dir))
	return err == nil && syscall.Statfs(inside, &mount) == nil && mount.Flags&readOnly == 0
}

// serverName returns the user that runs the PostgreSQL of a new node, or "" for that of this process.
func (m *Machine) serverName(s settings.Settings) string {
	if m.Service != nil {
		return m.Service.Username
	} else if os.Geteuid() == 0 {
		return cmp.Or(s.PGUser, postgres.DefaultUser)
	}
	return ""
}

// serverUser returns the user that runs the PostgreSQL of a node, or nil unless this process is root.
func (m *Machine) serverUser(s settings.Settings) (*syscall.Credential, error) {
	if os.Geteuid() != 0 {
		return nil, nil
	}
	u, err := user.Lookup(m.serverName(s))
	if owner := ownerOf(serverOf(s).Dir); owner.UID > 0 { // a drop-in may name another one
		u, err = user.LookupId(strconv.Itoa(owner.UID))
	}
	if err != nil {
		return nil, fmt.Errorf("find the user of PostgreSQL: %w", err)
	}
	groups, _ := u.GroupIds() // a missing group only takes rights away
	var ids []uint32
	for _, text := range append([]string{u.Uid, u.Gid}, groups...) {
		id, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			return nil, fmt.Errorf("user %s: %w", u.Username, err)
		}
		ids = append(ids, uint32(id))
	}
	c := &syscall.Credential{Uid: ids[0], Gid: ids[1], Groups: ids[1:]}
	addGroupOf(c, m.ConfigDir)
	return c, nil
}

// addGroupOf gives a user the group of a directory, unless that is root's.
func addGroupOf(c *syscall.Credential, dir string) {
	if gid := ownerOf(dir).GID; c != nil && gid > 0 {
		c.Groups = append(c.Groups, uint32(gid)) //nolint:gosec // G115: it has come from such a number
	}
}

func ownerFor(c *syscall.Credential) Owner {
	if c == nil {
		return self
	}
	return Owner{int(c.Uid), int(c.Gid)}
}

// ownerOf returns self for a file that it cannot see.
func ownerOf(path string) Owner {
	var file syscall.Stat_t
	if syscall.Stat(path, &file) != nil {
		return self
	}
	return Owner{int(file.Uid), int(file.Gid)}
}

// isEmpty reports whether a directory has nothing but some names, and what a new file system has.
func isEmpty(dir string, but ...string) (bool, error) {
	entries, err := os.ReadDir(dir)
	return err == nil && !slices.ContainsFunc(entries, func(e os.DirEntry) bool {
		return e.Name() != "lost+found" && !slices.Contains(but, e.Name())
	}), err
}
