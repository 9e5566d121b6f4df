package engines

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/postgres"
)

// inspectPostgres makes a dry run of the server's start, and decides how far each fault reaches.
func inspectPostgres(ctx context.Context, n Node, dir string) (found Findings) {
	s := n.Settings
	dir, err := filepath.Abs(dir)
	if err != nil {
		found.Add(ThisUser, "data_dir", err)
		return found
	}
	owner := otherOwner(s)
	cfg := postgres.Config{Dir: dir, Bin: s.PGBin, User: cmp.Or(s.PGUser, owner), Adopt: s.PGAdopt,
		Addr:        s.DataAddr,
		InitOptions: strings.Fields(s.PGInitdbOptions), WithoutGuard: s.PGWithoutGuard}
	// CheckStart reports the errors of FindBin and FindGuard.
	if cfg.Bin == "" {
		cfg.Bin, _ = postgres.FindBinFor(dir)
	}
	var needsLease bool
	if cfg.Guard, needsLease, _ = findGuard(s, cfg.Bin, dir); needsLease && s.Node.LeaseFile == "" {
		_, err := leaseDir()
		found.Add(Perhaps, "lease_file", err) // systemd gives the service a directory
	} else if filepath.IsAbs(s.Node.LeaseFile) {
		cfg.LeaseFile = s.Node.LeaseFile
	}
	// Before the first start, nothing shows whether root will start the node or a service with its own user.
	account := Perhaps
	if _, err := os.Stat(s.Node.StateDir()); err == nil || s.PGUser != "" && os.Geteuid() == 0 {
		account = ThisUser
	}
	// What only root may do fails for every server, unless the service of another user has special rights.
	rootOnly := ThisMachine
	if owner != "" {
		rootOnly = ThisUser
	}
	postgres.CheckStart(ctx, cfg, func(field string, err error) {
		switch field {
		case "Bin":
			scope := ThisMachine
			if _, err := os.Stat(filepath.Join(cfg.Bin, "postgres")); errors.Is(err, fs.ErrPermission) {
				scope = ThisUser
			}
			found.Add(scope, "pg_bin", err)
		case "User":
			found.Add(userScope(s.PGUser, account), "pg_user", err)
		case "Dir":
			found.Add(reachScope(dir, rootOnly, account), "data_dir", err)
		case "LeaseFile":
			found.Add(reachScope(cfg.LeaseFile, rootOnly, account), "lease_file", err)
		case "Adopt":
			found.Add(ThisMachine, "pg_adopt", err)
		case "InitOptions":
			scope := ThisMachine
			if len(s.Node.Join) > 0 { // such a node copies the database
				scope = Perhaps
			}
			found.Add(scope, "pg_initdb_options", err)
		default:
			found.Add(Perhaps, "", err)
		}
	})
	if os.Geteuid() == 0 && !hasCapabilities(filepath.Join(cfg.Bin, "postgres")) {
		if err := CheckPrivilegedPort(s.DataAddr); err != nil {
			found.Add(rootOnly, "data_addr", fmt.Errorf("PostgreSQL does not run as root, and %w", err))
		}
	}
	return found
}

// otherOwner returns the owner of the state directory or the data directory if root checks the node of another user.
// Otherwise it returns "".
func otherOwner(s settings.Settings) string {
	if os.Geteuid() != 0 {
		return ""
	}
	for _, dir := range []string{s.Node.StateDir(), s.Node.DataDir} {
		if info, err := os.Stat(dir); err == nil {
			uid := strconv.Itoa(Owner(info))
			if uid == "0" {
				return ""
			}
			if owner, err := user.LookupId(uid); err == nil {
				return owner.Username
			}
			return uid
		}
	}
	return ""
}

// userScope returns the scope of a fault of the setting pg_user.
func userScope(name string, otherwise Scope) Scope {
	switch found, err := user.Lookup(name); {
	case name == "":
		return otherwise
	case name == "root":
		return Everywhere
	case err != nil || found.Uid == "0":
		return ThisMachine
	}
	return otherwise
}

// reachScope returns the scope of a path that the server's user cannot reach. That is rootOnly below a directory
// that only root can enter.
func reachScope(path string, rootOnly, otherwise Scope) Scope {
	for dir := filepath.Dir(path); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err == nil && Owner(info) == 0 && info.Mode()&0o011 == 0 {
			return rootOnly
		}
	}
	return otherwise
}

// Owner returns the ID of the user that owns a file, or -1 if the system does not show it.
func Owner(info fs.FileInfo) int {
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return int(stat.Uid)
	}
	return -1
}

// hasCapabilities reports whether setcap has given rights to a program.
func hasCapabilities(program string) bool {
	size, err := unix.Getxattr(program, "security.capability", nil)
	return err == nil && size > 0
}
