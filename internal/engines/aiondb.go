package engines

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"

	"github.com/aiondb/aiondb-ha/aiondb"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/protocol"
)

// AionDB is an AionDB server beside the node.
var AionDB = Engine{
	Name: settings.EngineAionDB, Dir: "aiondb",
	Server: "AionDB", PIDFile: "server/aiondb.pid", Cold: true,
	Stress:    []string{settings.EnvPrefix + "AIONDB_CHECKPOINT_BYTES=512kB"},
	Installed: func() error { _, err := AionDBBin(); return err },
	Check:     func(n Node, dir string) error { return aiondbConfig(n, dir).Validate() },
	Inspect:   inspectAionDB,
	Open:      OpenAionDB(nil),
	End:       func(_ context.Context, dir string) (protocol.Position, error) { return aiondb.End(dir) },
}

// AionDBBin returns the server's program for a cluster that this process starts.
func AionDBBin() (string, error) {
	return aiondb.FindBin(cmp.Or(os.Getenv(settings.EnvPrefix+"AIONDB_BIN"), os.Getenv("AIONDB_BIN")))
}

// aiondbConfig looks for a database to adopt wherever a lone server with the same settings would have it, so that
// no cluster begins empty beside one.
func aiondbConfig(n Node, dir string) aiondb.Config {
	s := n.Settings
	return aiondb.Config{
		NodeID: s.Node.NodeID, Dir: dir, Bin: s.AionDBBin, Addr: s.DataAddr, Environ: n.Environ,
		Adopt:           cmp.Or(s.AionDBAdopt, Getenv(n.Environ, "AIONDB_STORAGE_DATA_DIR"), s.Node.DataDir),
		CheckpointBytes: s.AionDBCheckpointBytes, ColdStandby: s.AionDBColdStandby, Unscheduled: s.AionDBUnscheduled,
		Certificate: func() *tls.Certificate { return new(tls.Certificate) }, // for checks; an open node issues one
	}
}

// OpenAionDB returns the function Open for a server that runs in host, or in a child process if that is nil.
func OpenAionDB(host aiondb.Host) func(context.Context, Node, string) (Opened, error) {
	return func(ctx context.Context, n Node, dir string) (Opened, error) {
		cfg := aiondbConfig(n, dir)
		if err := errors.Join(cfg.Validate(), checkAdoption(n.Settings, cfg)); err != nil {
			return Opened{}, err
		}
		port, err := Listen(ctx, "data", "data-addr", cfg.Addr) // a promotion would be too late to find out
		if err != nil {
			return Opened{}, err
		}
		cfg.Addr, n.Config.DatabaseAddr = port.Addr().String(), n.Settings.AdvertiseData(port.Addr())
		port.Close()
		prepared, err := n.Prepare(ctx, n.Config)
		if err != nil {
			return Opened{}, err
		}
		if cfg.Listener, err = prepared.DataListener(nil); err != nil {
			return Opened{}, err
		}
		cfg.Certificate, err = prepared.DatabaseCertificate(port.Addr(), n.Settings.DataAddr, n.Config.DatabaseAddr)
		if err != nil {
			return Opened{}, err
		}
		cfg.Host, cfg.DialNode, cfg.Logger = host, prepared.DialNode, n.Config.Logger.Named("aiondb")
		cfg.Passwords = prepared.DatabasePasswords
		db, err := aiondb.Open(cfg)
		if err != nil {
			return Opened{}, err
		}
		return Opened{DB: db, Addr: cfg.Addr}, nil
	}
}

// inspectAionDB checks the adoption for a node that has no files yet. The log of any other may be in use.
func inspectAionDB(_ context.Context, n Node, dir string) (found Findings) {
	if entries, err := os.ReadDir(dir); len(entries) > 0 || errors.Is(err, os.ErrPermission) {
		return nil
	}
	cfg, scope := aiondbConfig(n, dir), ThisMachine
	if _, err := os.ReadDir(cfg.Adopt); errors.Is(err, os.ErrPermission) {
		scope = ThisUser
	}
	found.Add(scope, "", checkAdoption(n.Settings, cfg))
	return found
}

// checkAdoption fails if the node would begin without a database that the operator expects it to have.
func checkAdoption(s settings.Settings, cfg aiondb.Config) error {
	end, err := aiondb.End(cfg.Dir)
	switch {
	case err != nil || end.LSN > 0 || aiondb.HasDatabase(cfg.Adopt):
		return err
	case s.AionDBAdopt != "":
		return fmt.Errorf("--aiondb-adopt: %s is not a data directory of AionDB: name the one with the file "+
			"aiondb.storage", cfg.Adopt)
	case aiondb.HasDatabase(s.Node.DataDir):
		return fmt.Errorf("%s has a database, but AIONDB_STORAGE_DATA_DIR names %s: correct one of the two",
			s.Node.DataDir, cfg.Adopt)
	}
	return nil
}
