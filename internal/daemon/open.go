package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/hosts"
	"github.com/aiondb/aiondb-ha/internal/priority"
	"github.com/aiondb/aiondb-ha/internal/settings"
)

// open opens the ports, then checks the secret, then opens the files. So the most likely
// errors occur before anything has changed on disk.
func (s *server) open(ctx context.Context) (err error) {
	// The other ports usually have the host of the HA port.
	bind, err := hosts.Lookup(hosts.System).Await(ctx, ownAddresses(s.settings), s.log)
	if err != nil {
		return err
	}
	for _, warning := range unreachablePorts(ctx, hosts.System, s.settings) {
		s.log.Warn(warning.Error())
	}
	s.settings = pinned(s.settings, bind)
	if err := s.checkMachine(ctx); err != nil {
		return err
	}
	if s.api, err = engines.Listen(ctx, "API", "api-addr", s.settings.APIAddr); err != nil {
		return err
	}
	cfg := s.settings.Node
	cfg.Logger, cfg.Version = s.log, s.process.Version
	cfg.APIAddr = s.settings.Advertise(s.api.Addr())
	if s.settings.APITLS {
		cfg.APIAddr = "https://" + cfg.APIAddr
	}
	if err := s.openData(ctx, cfg); err != nil {
		return err
	}
	prepared := s.prepared
	s.prepared = nil // Open owns it now, and closes it on errors
	s.node, err = prepared.Open(ctx, s.data.DB)
	return err
}

// checkData rejects a witness that has data, which the cluster may have counted as a copy. It rejects the data of
// another engine, which the Raft log describes.
func checkData(s settings.Settings) error {
	cfg := s.Node
	for _, found := range engines.In(cfg.DataDir) {
		dir := filepath.Join(cfg.DataDir, found.Dir)
		if cfg.Witness {
			return fmt.Errorf("AIONDB_HA_WITNESS: this node has data in %s, which a quorum may rely on: "+
				"move it away if the other nodes have it all", dir)
		}
		if found.Name != s.Engine {
			return fmt.Errorf("this node has the data of another engine than %s in %s: choose that engine, or another "+
				"data directory", s.Engine, dir)
		}
	}
	return nil
}

// openData prepares the node and opens its database.
func (s *server) openData(ctx context.Context, cfg ha.Config) (err error) {
	if err := checkData(s.settings); err != nil {
		return err
	}
	if cfg.Witness {
		s.data.Addr = "none (witness)"
		_, err = s.prepare(ctx, cfg)
		return err
	}
	if s.engine, err = engines.Named(s.settings.Engine); err != nil {
		return err
	}
	if s.process.Adapt != nil {
		s.engine = s.process.Adapt(s.engine)
	}
	if s.engine.Forks {
		if err := priority.Raise(); err != nil {
			s.log.Info("this node cannot run ahead of its server, so many busy sessions can delay it; "+
				"LimitNICE=-15 or CAP_SYS_NICE allows that", "reason", err)
		}
	}
	cfg.Engine = string(s.engine.Name)
	node := engines.Node{Settings: s.settings, Config: cfg, Environ: s.process.Environ, Prepare: s.prepare}
	s.data, err = s.engine.Open(ctx, node, filepath.Join(cfg.DataDir, s.engine.Dir))
	return err
}

// prepare opens the port and the state of the node.
func (s *server) prepare(ctx context.Context, cfg ha.Config) (_ *ha.Prepared, err error) {
	if s.prepared, err = ha.Prepare(ctx, cfg); err != nil {
		return nil, err
	}
	return s.prepared, s.secureAPI()
}

// abandon closes everything that a failed open has opened.
func (s *server) abandon() error {
	var errs []error
	if s.prepared != nil {
		if err := s.prepared.Close(); !errors.Is(err, net.ErrClosed) { // the engine may have closed its port
			errs = append(errs, err)
		}
	}
	if s.data.DB != nil {
		errs = append(errs, s.data.DB.Close())
	}
	if s.api != nil {
		errs = append(errs, s.api.Close())
	}
	return errors.Join(errs...)
}

// checkMachine rejects the node ID of another machine, and the directory of another user.
func (s *server) checkMachine(ctx context.Context) error {
	if err := checkOwners(s.settings.Node); err != nil {
		return err
	}
	return checkNodeID(ctx, s.settings.Node)
}

// checkOwners applies CheckOwner to the state directory, or to the data directory of a new node.
func checkOwners(cfg ha.Config) error {
	for _, dir := range []string{cfg.StateDir(), cfg.DataDir} {
		if _, err := os.Stat(dir); err == nil {
			return CheckOwner(dir)
		}
	}
	return nil
}

// checkNodeID rejects the node ID of another machine.
func checkNodeID(ctx context.Context, cfg ha.Config) error {
	if uint64(cfg.NodeID) > uint64(len(cfg.Nodes)) || cfg.BindAddr != cfg.Nodes[cfg.NodeID-1] {
		return nil
	}
	host, _, err := net.SplitHostPort(cfg.BindAddr)
	if err != nil {
		return err
	}
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", net.JoinHostPort(host, "0"))
	switch {
	case err == nil:
		return l.Close()
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("node_id is %s, so this node is %s, which is not an address of this machine: correct node_id. "+
			"If other machines reach this one by that address all the same, set bind_addr", cfg.NodeID, cfg.BindAddr)
	}
	return nil // opening the port reports it better
}

// CheckOwner rejects root if the directory belongs to another user: the node could not read the
// files that root would leave in it.
func CheckOwner(dir string) error {
	info, err := os.Stat(dir)
	if err != nil || os.Geteuid() != 0 {
		return nil //nolint:nilerr // opening the directory reports it better
	}
	if stat, ok := info.Sys().(*syscall.Stat_t); ok && stat.Uid != 0 {
		return fmt.Errorf("%s belongs to another user: run the command as that user, with sudo -u '#%d'", dir, stat.Uid)
	}
	return nil
}
