// Package install makes a machine a node or a proxy of a cluster, so that nobody has to edit a file.
//
// [Machine.Init] founds a cluster and writes its invitations. [Machine.Join] and [Machine.Proxy] take one. Each of them
// checks before it writes, replaces no data and no secret, and can be repeated after any failure. The file that the
// service needs is written last. docs/start/install.md is the manual.
package install

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/internal/term"
)

// The places of the package. The units in deploy/systemd name them too.
const (
	ConfigDir  = "/etc/aiondb-ha"
	ConfigFile = "config.json"

	dataDir             = "/var/lib/aiondb-ha"
	serviceUser         = "aiondb-ha"
	nodeUnit, proxyUnit = "aiondb-ha", "aiondb-ha-proxy"

	secretFile, aiondbFile = "secret", "aiondb.env"
	proxyFile, tokenFile   = "proxy.env", "read-token"
)

// Owner is the user and group of a file. -1 means those of this process.
type Owner struct{ UID, GID int }

var self = Owner{-1, -1}

// Machine is where a set-up has its files, and how it starts a service.
type Machine struct {
	ConfigDir, DataDir string
	// Service is the user of the package's service. It is nil for a node of the user who runs the set-up.
	Service *user.User
	// Systemctl runs that program. It is nil if the operator starts the service.
	Systemctl func(ctx context.Context, args ...string) error
	// Offline makes a cluster that does not answer a warning, where the set-up can do without it.
	Offline bool
	// DryRun ends the set-up of a node or of backups after the checks that change nothing.
	DryRun bool

	// Here is the directory for new invitations, and Caller their owner.
	Here   string
	Caller Owner

	Out  io.Writer
	Warn func(string)
}

// Packaged returns the machine as the package has prepared it. getenv tells who has called sudo.
func Packaged(getenv func(string) string) (*Machine, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("only root can set the service up: run the command with sudo, or give --dir DIR for a " +
			"trial without a service")
	}
	service, err := user.Lookup(serviceUser)
	if _, missing := os.Stat(ConfigDir); err != nil || missing != nil {
		return nil, fmt.Errorf("this machine lacks the user %s or the directory %s: install the package "+
			"(docs/start/install.md), or give --dir DIR", serviceUser, ConfigDir)
	}
	m := &Machine{ConfigDir: ConfigDir, DataDir: dataDir, Service: service, Caller: caller(getenv)}
	if _, err := os.Stat("/run/systemd/system"); err == nil {
		m.Systemctl = systemctl
	}
	return m, nil
}

// In returns a machine without a service, whose settings and data are in dir.
func In(dir string, getenv func(string) string) (*Machine, error) {
	dir, err := filepath.Abs(dir)
	return &Machine{ConfigDir: dir, DataDir: filepath.Join(dir, "data"), Caller: caller(getenv)}, err
}

// caller returns the user who has called sudo, and who will copy the invitations.
func caller(getenv func(string) string) Owner {
	uid, badUID := strconv.Atoi(getenv("SUDO_UID"))
	gid, badGID := strconv.Atoi(getenv("SUDO_GID"))
	if os.Geteuid() != 0 || badUID != nil || badGID != nil {
		return self
	}
	return Owner{uid, gid}
}

func systemctl(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, "systemctl", args...) //nolint:gosec // G204: verbs and our own units
	if out, err := cmd.CombinedOutput(); err != nil {
		reason, _, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
		return fmt.Errorf("systemctl %s: %w: %s", strings.Join(args, " "), err, reason)
	}
	return nil
}

// start starts a service, now and at every boot. It leaves one that runs as it is.
func (m *Machine) start(ctx context.Context, unit string) error {
	if err := m.Systemctl(ctx, "enable", "--now", "--quiet", unit); err != nil {
		return fmt.Errorf("%w\nthe settings are written, but the service does not start: `sudo journalctl -u %s` has "+
			"the cause. Then repeat this command", err, unit)
	}
	return nil
}

func (m *Machine) path(name string) string { return filepath.Join(m.ConfigDir, name) }

// serviceOwner returns the IDs of the user that runs the node.
func (m *Machine) serviceOwner() Owner {
	if m.Service == nil {
		return self
	}
	uid, _ := strconv.Atoi(m.Service.Uid) // they are numbers on all systems with our package
	gid, _ := strconv.Atoi(m.Service.Gid)
	return Owner{uid, gid}
}

// create is placeForNode for a file that must not exist.
func (m *Machine) create(name string, content []byte) error {
	return m.placeForNode(name, content, os.Link)
}

// placeForNode is place for a file that the node can read and not change.
func (m *Machine) placeForNode(name string, content []byte, publish func(from, to string) error) error {
	mode := fs.FileMode(0o600)
	if m.Service != nil {
		mode = 0o640
	}
	return place(m.path(name), content, mode, Owner{-1, m.serviceOwner().GID}, publish)
}

// place writes a temporary file, and lets publish give it its name: os.Link never replaces a file, and os.Rename does.
// So no crash leaves half a file, and nobody else can ever read it.
func place(path string, content []byte, mode fs.FileMode, owner Owner, publish func(from, to string) error) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*")
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	defer func() { _ = os.Remove(f.Name()) }() // it is gone after a rename
	_, err = f.Write(content)
	if err = errors.Join(err, f.Chown(owner.UID, owner.GID), f.Chmod(mode), f.Sync(), f.Close()); err == nil {
		err = publish(f.Name(), path)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return durable.Sync(filepath.Dir(path))
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// say prints a line. Parts of it come from other machines.
func (m *Machine) say(format string, args ...any) {
	fmt.Fprintln(m.Out, term.Safe(fmt.Sprintf(format, args...)))
}

// plainWord matches what a shell takes as it is.
var plainWord = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

func quote(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// command returns a command line for a machine like this one.
func (m *Machine) command(words ...string) string {
	line := ""
	if m.Service != nil {
		line = "sudo "
	}
	for _, word := range words {
		line += quote(word) + " "
	}
	return strings.TrimSpace(line)
}

// setupCommand returns a command of the set-up for another machine like this one.
func (m *Machine) setupCommand(args ...string) string {
	if m.Service == nil {
		args = append(args, "--dir", "DIR")
	}
	return m.command(append([]string{"aiondb-ha", "setup"}, args...)...)
}

// statusCommand returns the command that shows the status of this machine's node.
func (m *Machine) statusCommand() string {
	if m.Service == nil {
		return m.command("aiondb-ha", "status", "--config", m.path(ConfigFile))
	}
	return m.command("aiondb-ha", "status")
}
