package postgres

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// MinVersion is the oldest supported major version of PostgreSQL, 15.
	MinVersion = process.MinVersion
	// DefaultUser is the operating system user that runs PostgreSQL if this process is root, postgres.
	DefaultUser = process.DefaultUser
	// AdminRole is the superuser of a new database, postgres.
	AdminRole = process.AdminRole
	// maxSocketPath is the length of a Unix socket's path that Linux and PostgreSQL allow.
	maxSocketPath = 107
)

var (
	// ErrNotInstalled means that there is no suitable PostgreSQL on this machine.
	ErrNotInstalled = process.ErrNotInstalled
	// ErrAddress means that the server cannot listen on Config.Addr.
	ErrAddress = process.ErrAddress
)

// Config is what Open needs.
type Config struct {
	// NodeID identifies this node.
	NodeID protocol.NodeID
	// Dir holds the data, the socket and the log of the server. Open creates it, but not its
	// parents.
	Dir string
	// Bin is the directory of PostgreSQL's programs. Default: FindBinFor. See also BinInUse.
	Bin string
	// Addr is where the server listens, host:port.
	Addr string
	// User is the operating system user that runs PostgreSQL, which refuses to run as root.
	// Default: DefaultUser if this process is root, else the user of this process.
	User string
	// Password is the password of the role for replication, the same on all nodes. It is
	// stored when Dir is new, and never changes afterwards.
	Password protocol.Secret
	// Passwords replaces Password, and needs TrustListener. It returns the passwords that the role may have now, at least
	// one; see ha.Prepared. They consist of ASCII letters, digits, - and _. A primary gives the role the first one. A
	// password that is not among them opens no session on this server, and its open sessions end.
	Passwords func() []protocol.Secret
	// Adopt is the data directory of a server that has been shut down. Open moves it into Dir, if
	// this node has never had data. Other nodes may adopt the data of its replicas, which were shut
	// down after it, but no other data. Default: none.
	Adopt string
	// Quorum is the expected write quorum. Promote gets the actual one. If they differ, the
	// server restarts before its promotion.
	Quorum protocol.WriteQuorum
	// Listener and DialNode carry the traffic between the servers through the nodes, which can encrypt
	// it; see ha.Prepared. All nodes must have them, or none: then the servers connect to each other's
	// Addr. Close closes the listener.
	Listener net.Listener
	DialNode func(context.Context, protocol.NodeID) (net.Conn, error)
	// TrustListener declares that Listener accepts only authenticated nodes of this cluster, as that of
	// ha.Prepared does. They then get the rights of the superuser without a password, so that no change of
	// roles, grants or rules for TCP stops the replication. Replicas then stream directly from the primary's Addr
	// where that works with TLS.
	TrustListener bool
	// Certificate returns the TLS certificate that the server should have now; see ha.Prepared. It replaces server.crt
	// and server.key, unless they are an operator's or from an earlier release. Default: a self-signed one.
	Certificate func() *tls.Certificate
	// InitOptions are more arguments for initdb, in case this node creates the database.
	InitOptions []string
	// Guard is the module aiondb_guard for this version of PostgreSQL, see FindGuard. It needs
	// LeaseFile, the lease file of the node (package fencing/leasefile). Each start of the server looks for the module
	// again, and no server starts while it is missing or refuses the installed programs. Default: none.
	//
	// A node that has run with the guard (see HadGuard) needs it also if Guard is empty.
	Guard, LeaseFile string
	// WithoutGuard lets a node that has run with the guard go on without it.
	WithoutGuard bool
	// Logger may be nil.
	Logger hclog.Logger
	// ForwardLog copies the server's log to Logger, up to 250 lines a second. It may have statements and their data.
	ForwardLog bool
}

// Validate reports all problems of c at once.
func (c Config) Validate() error {
	var errs []error
	fault := func(bad bool, format string, args ...any) {
		if bad {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	fault(c.NodeID == protocol.NoNode, "NodeID is 0: IDs count from 1")
	fault(!filepath.IsAbs(c.Dir), "Dir is %q: name a directory with its full path", c.Dir)
	fault(c.Adopt != "" && !filepath.IsAbs(c.Adopt), "Adopt is %q: name a directory with its full path", c.Adopt)
	fault(c.Password.Len() == 0 && c.Passwords == nil, "Password is empty: replicas need it")
	fault(c.Passwords != nil && !c.TrustListener, "Passwords is set without TrustListener, which it needs")
	fault(c.Passwords != nil && len(c.Passwords()) == 0, "Passwords returns none: replicas need one")
	fault(c.Guard != "" && c.LeaseFile == "", "Guard is set without LeaseFile, which it needs")
	fault(c.Guard != "" && c.WithoutGuard, "Guard and WithoutGuard contradict each other: set only one")
	fault((c.Listener == nil) != (c.DialNode == nil), "Listener and DialNode belong together: set both or none")
	fault(strings.ContainsAny(c.Dir, ",\n\r"), "Dir is %q: PostgreSQL cannot use a socket whose path has a comma or a "+
		"line break: choose another data directory", c.Dir)
	errs = append(errs, data.CheckInitOptions(c.InitOptions))
	_, port, err := splitAddr(c.Addr)
	fault(err != nil, "Addr: %w", err)
	longest := pgwire.SocketPath(filepath.Join(c.Dir, process.RelayDir), port)
	fault(len(longest) > maxSocketPath, "the path of the socket %s has %d bytes, at most %d are possible: choose a "+
		"shorter data directory", longest, len(longest), maxSocketPath)
	return errors.Join(errs...)
}

func splitAddr(addr string) (host string, port int, err error) {
	host, text, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, fmt.Errorf("%q is not an address: want host:port", addr)
	}
	if port, err = strconv.Atoi(text); err != nil || port < 1 || port > 65535 {
		return "", 0, fmt.Errorf("%q: the port must be a number from 1 to 65535", addr)
	}
	return host, port, nil
}

// FindBin returns the directory of PostgreSQL's programs: what pg_config names, or else that
// of the newest version under /usr/lib/postgresql. The error wraps ErrNotInstalled.
func FindBin() (string, error) { return findBin(nil) }

// FindBinFor is FindBin for the node whose Config.Dir is dir. It prefers the major version of that node's data,
// because an upgrade of the operating system installs a later one beside it.
func FindBinFor(dir string) (string, error) {
	if bin := BinInUse(dir, ""); bin != "" {
		return bin, nil
	}
	version, _ := os.ReadFile(filepath.Join(dir, process.DataDir, "PG_VERSION")) // there may be no data yet
	if major := process.Number(strings.TrimSpace(string(version))); major != 0 {
		if bin, err := findBin(func(in process.Programs) bool { return in.Major == major }); err == nil {
			return bin, nil
		}
	}
	return FindBin()
}

// BinInUse returns the directory of the programs that a node uses whose Config has dir and bin. That is bin, unless
// `aiondb-ha postgres upgrade` has replaced those programs by a new major version.
func BinInUse(dir, bin string) string {
	if full, err := filepath.Abs(bin); bin != "" && err == nil {
		bin = full
	}
	return process.BinOf(dir, bin)
}

// findBin is FindBin for the programs that meet a condition, which may be nil.
func findBin(suits func(process.Programs) bool) (string, error) {
	var candidates []string
	if out, err := exec.Command("pg_config", "--bindir").Output(); err == nil {
		candidates = append(candidates, strings.TrimSpace(string(out)))
	}
	packaged, _ := filepath.Glob("/usr/lib/postgresql/*/bin") // the pattern is valid
	slices.SortFunc(packaged, func(a, b string) int { return packagedVersion(b) - packagedVersion(a) })
	found := "none in PATH and /usr/lib/postgresql"
	for _, dir := range append(candidates, packaged...) {
		if in, err := process.Find(dir); err != nil {
			found = err.Error()
		} else if suits == nil || suits(in) {
			return dir, nil
		}
	}
	return "", fmt.Errorf("%w (%s): install version %d or later with its client", ErrNotInstalled, found, MinVersion)
}

func packagedVersion(dir string) int {
	n, _ := strconv.Atoi(filepath.Base(filepath.Dir(dir))) // 0 sorts last
	return n
}

// FindGuard returns the path of the module aiondb_guard for the server in the directory bin, or
// "" if it is not installed. The module of an earlier release serves only the minor version in its name.
func FindGuard(bin string) (string, error) {
	in, err := process.Find(bin)
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrNotInstalled, err)
	}
	return in.FindGuard(), nil
}

// HadGuard reports whether the node whose Config.Dir is dir has run with aiondb_guard. Such a node needs
// Config.LeaseFile even while the module is missing, and starts its server when that is back.
func HadGuard(dir string) bool { return process.HadGuard(dir) }

// lacksGuard reports whether a node would lose the guard although nobody has asked for that.
func (c Config) lacksGuard() bool {
	return c.Guard == "" && !c.WithoutGuard && HadGuard(c.Dir)
}

// noteGuard records whether a node has the guard.
func noteGuard(home *process.Home) error {
	if home.Guard != "" {
		return home.Save(process.HadGuardFile, true)
	}
	return files.Remove(home.Path(process.HadGuardFile))
}

// newHome finds the programs and the user of a server. It changes nothing.
func newHome(cfg Config) (_ *process.Home, err error) {
	if cfg.Bin == "" { // for good: a later major version in another directory could not run the data
		if cfg.Bin, err = FindBinFor(cfg.Dir); err != nil {
			return nil, err
		}
	}
	home := &process.Home{Node: cfg.NodeID, Dir: cfg.Dir, User: cfg.User, Guard: cfg.Guard, LeaseFile: cfg.LeaseFile,
		Log: cmp.Or(cfg.Logger, hclog.NewNullLogger())}
	if home.Bin, err = filepath.Abs(cfg.Bin); err == nil {
		_, err = home.Inspect()
	}
	return home, err
}
