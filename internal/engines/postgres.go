package engines

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Postgres is a PostgreSQL server beside the node.
var Postgres = Engine{
	Name: settings.EnginePostgres, Dir: "postgres",
	Server: "PostgreSQL", PIDFile: "data/postmaster.pid", OtherUser: true, Heavy: true, Forks: true,
	Installed: func() error { _, err := postgres.FindBin(); return err }, Open: openPostgres, End: postgres.End,
	Check: checkPostgres, Inspect: inspectPostgres,
}

// checkPostgres rejects a data directory or options for initdb that PostgreSQL cannot use.
func checkPostgres(n Node, dir string) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	return postgres.Config{NodeID: n.Settings.Node.NodeID, Dir: dir, Addr: n.Settings.DataAddr,
		Adopt:       n.Settings.PGAdopt,
		Password:    credentials.DerivePassword(n.Settings.Node.Credentials.Secret.Bytes()),
		InitOptions: strings.Fields(n.Settings.PGInitdbOptions)}.Validate()
}

// openPostgres opens the PostgreSQL server of a node.
func openPostgres(ctx context.Context, n Node, dir string) (Opened, error) {
	cfg := n.Config
	addr, err := net.ResolveTCPAddr("tcp", n.Settings.DataAddr)
	if err != nil {
		return Opened{}, listenError("data", "data-addr", n.Settings.DataAddr, err)
	}
	cfg.DatabaseAddr = n.Settings.AdvertiseData(addr)
	dir, err = filepath.Abs(dir)
	if err != nil {
		return Opened{}, err
	}
	const enter = 0o711 // the user that runs PostgreSQL must be able to enter this directory
	if err := os.MkdirAll(filepath.Dir(dir), enter); err != nil {
		return Opened{}, err
	}
	var nodes []protocol.NodeID
	for i := range cfg.Nodes {
		nodes = append(nodes, protocol.NodeID(i+1))
	}
	if n.Settings.PGBin == "" {
		if n.Settings.PGBin, err = postgres.FindBinFor(dir); err != nil {
			return Opened{}, err
		}
	}
	guard, needsLease, err := findGuard(n.Settings, n.Settings.PGBin, dir)
	if err != nil {
		return Opened{}, err
	}
	if needsLease && cfg.LeaseFile == "" {
		cfg.LeaseFile, err = leaseFile(filepath.Dir(dir), cfg.NodeID)
		if mayDoWithoutGuard(dir, err) {
			guard = ""
			cfg.Logger.Warn("PostgreSQL runs without the guard that is installed", "reason", err)
		} else if err != nil {
			return Opened{}, err
		}
	}
	prepared, err := n.Prepare(ctx, cfg)
	if err != nil {
		return Opened{}, err
	}
	servers, err := prepared.DataListener(nil)
	if err != nil {
		return Opened{}, err
	}
	certificate, err := prepared.DatabaseCertificate(addr, n.Settings.DataAddr, cfg.DatabaseAddr)
	if err != nil {
		return Opened{}, err
	}
	db, err := postgres.Open(ctx, postgres.Config{
		NodeID:    cfg.NodeID,
		Dir:       dir,
		Bin:       n.Settings.PGBin,
		Addr:      addr.String(),
		User:      n.Settings.PGUser,
		Adopt:     n.Settings.PGAdopt,
		Passwords: prepared.DatabasePasswords,
		Quorum:    protocol.NewWriteQuorum(nodes, nil),
		Listener:  servers, TrustListener: true,
		DialNode: prepared.DialNode,
		Guard:    guard, LeaseFile: cfg.LeaseFile, WithoutGuard: n.Settings.PGWithoutGuard,
		InitOptions: strings.Fields(n.Settings.PGInitdbOptions),
		Certificate: certificate,
		Logger:      cfg.Logger.Named("postgres"),
		ForwardLog:  n.Settings.PGForwardLog,
	})
	if errors.Is(err, postgres.ErrAddress) {
		return Opened{}, listenError("data", "data-addr", addr.String(), err)
	}
	if err != nil {
		return Opened{}, err
	}
	return Opened{DB: db, Addr: addr.String()}, nil
}

// findGuard returns the module that the server in dir loads, or "". A node whose module is missing needs its lease
// file too, for the time when the module is back.
func findGuard(s settings.Settings, bin, dir string) (guard string, needsLease bool, err error) {
	if s.PGWithoutGuard {
		return "", false, nil
	}
	guard, err = postgres.FindGuard(postgres.BinInUse(dir, bin))
	return guard, guard != "" || postgres.HadGuard(dir), err
}

var errNoLeaseDir = errors.New("aiondb_guard needs the lease of this node: set --lease-file to a file in memory")

// mayDoWithoutGuard reports whether a node goes on after an error of leaseFile. A package brings the guard unasked, and
// must not stop a node that has worked without it.
func mayDoWithoutGuard(dir string, err error) bool {
	return errors.Is(err, errNoLeaseDir) && !postgres.HadGuard(dir)
}

// leaseFile returns where a node with this data directory writes its lease: in memory, because a
// disk that hangs must not keep it from closing the lease.
func leaseFile(dataDir string, id protocol.NodeID) (string, error) {
	dir, err := leaseDir()
	if err != nil {
		return "", err
	}
	const enter = 0o711 // the user that runs PostgreSQL must be able to enter this directory
	if err := os.MkdirAll(dir, enter); err != nil {
		return "", fmt.Errorf("create a directory for the lease file, or set --lease-file: %w", err)
	}
	sum := sha256.Sum256([]byte(dataDir))
	return filepath.Join(dir, fmt.Sprintf("lease-%s-%x", id, sum[:8])), nil
}

// leaseDir returns the default directory of lease files, which may not exist.
func leaseDir() (string, error) {
	dir, _, _ := strings.Cut(os.Getenv("RUNTIME_DIRECTORY"), ":") // the first one that systemd made for this service
	if dir != "" {
		return dir, nil
	}
	parent := os.Getenv("XDG_RUNTIME_DIR") // of a user who is not root
	if os.Geteuid() == 0 {
		parent = "/run"
	}
	if parent == "" {
		return "", errNoLeaseDir
	}
	return filepath.Join(parent, "aiondb-ha"), nil
}
