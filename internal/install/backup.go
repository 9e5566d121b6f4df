package install

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/backrest"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	backrestFile        = "pgbackrest.conf"
	backupUnit, dueUnit = "aiondb-ha-backup", "aiondb-ha-backup-due"
	// stanzaPrefix precedes the identity of a cluster. A recovery keeps that, and a restored cluster has a new one.
	stanzaPrefix = "aiondb-ha-"
)

// ErrNotPrimary means that a backup is the job of another machine.
var ErrNotPrimary = errors.New("this node is not the primary")

// Backups is the part of a running PostgreSQL node in the backups of its cluster.
type Backups struct {
	machine  *Machine
	settings settings.Settings
	client   *api.Client
	status   api.Status
	tool     backrest.Tool // without options before the set-up
	active   bool          // the cluster archives into its stanza
}

// Backups asks the node of this machine. connect returns a client for the node with a config file.
func (m *Machine) Backups(ctx context.Context, connect func(config string) (*api.Client, error)) (*Backups, error) {
	if _, err := os.Stat(m.path(ConfigFile)); err != nil {
		return nil, fmt.Errorf("%w: run the command with sudo, on the machine of a node", err)
	}
	s, err := m.read(nil)
	if err != nil {
		return nil, err
	} else if s.Engine != settings.EnginePostgres || s.Node.Witness {
		return nil, errors.New("this node runs no PostgreSQL, so it has no use for pgBackRest. For AionDB, run " +
			"`aiondb-ha backup DIR COPY`")
	}
	b := &Backups{machine: m, settings: s, tool: backrest.Tool{Config: m.path(backrestFile), Say: m.say}}
	if b.client, err = connect(m.path(ConfigFile)); err != nil {
		return nil, err
	} else if b.status, err = b.client.Status(ctx); err != nil {
		return nil, err
	} else if b.status.NodeID != s.Node.NodeID || b.status.ClusterID == "" {
		return nil, fmt.Errorf("node %s does not answer as a member of a cluster: see `%s`", s.Node.NodeID,
			m.statusCommand())
	}
	b.tool.Stanza = stanzaPrefix + b.status.ClusterID
	var errs [3]error
	b.tool.Options, errs[0] = m.readBackup()
	b.tool.User, errs[1] = m.serverUser(s)
	b.active, errs[2] = archivesTo(ctx, b.client, b.tool.Stanza)
	return b, errors.Join(errs[:]...)
}

// Close closes the connection to the node.
func (b *Backups) Close() { b.client.Close() }

// Take takes a backup. The error wraps ErrNotPrimary on a replica.
func (b *Backups) Take(ctx context.Context) (backrest.Backup, error) {
	p, err := b.primary()
	if err != nil {
		return backrest.Backup{}, err
	}
	return b.tool.Take(ctx, p)
}

// Due returns why this node should take a backup now, or "".
func (b *Backups) Due(ctx context.Context) (string, error) {
	p, err := b.primary()
	if err != nil || b.status.Archive == nil { // the set-up has not restarted the server yet
		return "", err
	}
	return b.tool.Due(ctx, p)
}

func (b *Backups) primary() (p backrest.Primary, _ error) {
	switch s := b.status; {
	case !b.active || b.tool.Options == nil:
		return p, errors.New("backups are not set up: run `sudo aiondb-ha setup backup REPOSITORY` on each data node")
	case s.Primary == protocol.NoNode:
		return p, fmt.Errorf("%w, and knows of none: see `aiondb-ha status`", ErrNotPrimary)
	case s.Role != protocol.RolePrimary:
		return p, fmt.Errorf("%w: run the command on node %s (%s)", ErrNotPrimary, s.Primary, hostOf(s.PrimaryAddress))
	}
	data := filepath.Join(serverOf(b.settings).Dir, "data")
	version, err := versionIn(data)
	// A server that is still being promoted has no such file yet.
	history, _ := os.ReadFile(filepath.Join(data, "pg_wal", fmt.Sprintf("%08X.history", uint64(b.status.Epoch))))
	p = backrest.Primary{Dir: filepath.Dir(data), Version: version, Epoch: b.status.Epoch, History: string(history),
		Settings: api.SettingsDigest(postgres.StoredSettings(data))}
	if a := b.status.Archive; a != nil {
		p.NeedsBackup, p.KnowsNoBackup = a.NeedsBackup, a.LastBackup.IsZero()
	}
	return p, err
}

// versionIn returns the major version of a data directory of PostgreSQL.
func versionIn(data string) (string, error) {
	version, err := os.ReadFile(filepath.Join(data, "PG_VERSION"))
	return strings.TrimSpace(string(version)), err
}

// readBackup returns the options of this machine's repository, or nil if it has none.
func (m *Machine) readBackup() (options backrest.Options, _ error) {
	if !exists(m.path(backrestFile)) {
		return nil, nil
	}
	raw, err := credentials.ReadPrivateFile(m.path(backrestFile))
	if err == nil {
		options, err = backrest.ParseOptions(raw)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", m.path(backrestFile), err)
	}
	return options, nil
}

func serverOf(s settings.Settings) backrest.Server {
	return backrest.Server{Dir: filepath.Join(s.Node.DataDir, engines.Postgres.Dir), Port: portOf(s.DataAddr),
		Role: postgres.AdminRole}
}

// clusterSettings returns the cluster's settings for its servers.
func clusterSettings(ctx context.Context, c *api.Client) (map[string]string, error) {
	list, err := c.AllSettings(ctx, api.DatabaseSettings)
	values := map[string]string{}
	for _, s := range list.Settings {
		values[strings.TrimPrefix(s.Key, api.DatabaseSettings)] = s.Value
	}
	return values, err
}

func archivesTo(ctx context.Context, c *api.Client, stanza string) (bool, error) {
	values, err := clusterSettings(ctx, c)
	return strings.Contains(values["archive_command"], "--stanza="+stanza), err
}
