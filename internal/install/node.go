package install

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/daemon"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The settings of serve that a set-up takes. The invitation has the shared ones, and each machine its own.
var (
	SharedOptions = []string{"profile", "pg-initdb-options"}
	OwnOptions    = []string{"bind-addr", "witness", "priority", "pg-bin", "aiondb-bin"}
)

// Own is what the operator says about the node on this machine.
type Own struct {
	Address  string            // HOST or HOST:PORT; default: found from the addresses of this machine
	Settings map[string]string // see OwnOptions
	// Replica and AcceptRisk are for a node that is added to a running cluster, as in api.AddMember.
	Replica, AcceptRisk bool
}

// anySecret lets settings be read before their secret is written.
var anySecret = settings.EnvPrefix + "AUTH_TOKEN=" + strings.Repeat("0", protocol.MinSecretLen)

// values are settings by the names of their flags.
type values map[string]string

// load reads the values as serve would read its flags.
func (v values) load(environ ...string) (settings.Settings, error) {
	fs := flag.NewFlagSet("", flag.ContinueOnError)
	flags := settings.Register(fs)
	for name, value := range v {
		if err := fs.Set(name, value); err != nil {
			return settings.Settings{}, err
		}
	}
	return settings.Load(flags, environ)
}

// text returns the config file, in the order of the manual.
func (v values) text() []byte {
	var lines []string
	for _, o := range settings.Options() {
		text, has := v[o.Name]
		if !has {
			continue
		}
		var value any = text
		if strings.HasSuffix(o.Value, ",...") {
			value = strings.Split(text, ",")
		} else if n, err := strconv.Atoi(text); err == nil && o.Value == "N" {
			value = n
		} else if text == "true" {
			value = true
		}
		encoded, _ := json.Marshal(value) // these types cannot fail
		lines = append(lines, fmt.Sprintf("  %q: %s", o.FileKey(), encoded))
	}
	return []byte("{\n" + strings.Join(lines, ",\n") + "\n}\n")
}

// plan returns the settings of a new node at an address. seat has its ID and how it finds the others.
func (m *Machine) plan(ctx context.Context, inv *Invitation, own Own, address string, seat values) (values, error) {
	v := values{"engine": string(inv.Engine), "data-dir": m.DataDir, "api-tls": "on", "api-require-token": "true"}
	maps.Copy(v, inv.Shared)
	maps.Copy(v, own.Settings)
	maps.Copy(v, seat)
	for _, name := range []string{"pg-bin", "aiondb-bin"} { // the service has another working directory
		if path, err := filepath.Abs(v[name]); err == nil && exists(v[name]) {
			v[name] = path
		}
	}
	s, err := v.load(anySecret)
	if err != nil {
		return nil, err
	}
	v["api-addr"] = atPort(s.Node.BindAddr, portOf(apiOf(address)))
	if inv.DataPort != 0 {
		v["data-addr"] = atPort(s.Node.BindAddr, inv.DataPort)
	}
	if inv.Engine == settings.EnginePostgres && !s.Node.Witness {
		// Without the setting, a later major version beside this one would keep the node from starting.
		v["pg-bin"], err = m.choosePostgres(ctx, inv, s.PGBin)
	}
	return v, err
}

// check looks for what would keep a new node from working. It writes nothing.
func (m *Machine) check(ctx context.Context, inv Invitation, v values) error {
	v = maps.Clone(v)
	if m.Service != nil && inv.Engine == settings.EnginePostgres {
		v["pg-user"] = m.Service.Username
	}
	s, err := v.load(anySecret)
	if err != nil {
		return err
	}
	variables, err := m.planAionDB(inv)
	if err != nil {
		return err
	}
	var environ []string
	for name, value := range variablesIn(variables) {
		environ = append(environ, name+"="+value)
	}
	const other = "give this node another HA port, as in HOST:7601"
	err = errors.Join(engines.CheckHost(ctx, "HA", "bind-addr", s.Node.BindAddr),
		checkFree(ctx, "for the other nodes", s.Node.BindAddr, other, true),
		checkFree(ctx, "of the API", s.APIAddr, other, false))
	if engine, _ := engines.Named(s.Engine); !s.Node.Witness {
		err = errors.Join(err, checkFree(ctx, "of the database", s.DataAddr,
			"found the cluster with another --data-port", false))
		if engine.Check != nil {
			node := engines.Node{Settings: s, Environ: environ}
			err = errors.Join(err, withFlags(engine.Check(node, filepath.Join(m.DataDir, engine.Dir))))
		}
	}
	if err != nil {
		return err
	}
	var provided []string
	if m.Service != nil { // it is not root, and systemd gives it its directories
		provided = []string{"data_dir", "lease_file"}
	}
	warnings, notes, err := daemon.Check(ctx, s, environ, provided...)
	for _, warning := range slices.Concat(s.Warnings, warnings, notes) {
		m.Warn(warning)
	}
	return err
}

// checkUnused rejects a machine that has data but no settings, or the secret of another cluster.
func (m *Machine) checkUnused(inv Invitation) error {
	empty, err := isEmpty(m.DataDir, "old", sourceFile) // the manual moves a former cluster there
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err == nil && !empty {
		return fmt.Errorf("%s has data, and %s is missing: restore that file, or move the data away if no cluster needs it",
			m.DataDir, m.path(ConfigFile))
	}
	secret, err := m.readSecret()
	if err == nil && secret != nil && !protocol.NewSecret(secret).Equal(protocol.NewSecret(inv.Secret)) {
		err = fmt.Errorf("%s is the secret of another cluster than the invitation's: move it away if no node uses it",
			m.path(secretFile))
	}
	return err
}

// readSecret returns the secret that an operator or an interrupted set-up has left, or nil.
func (m *Machine) readSecret() ([]byte, error) {
	if !exists(m.path(secretFile)) {
		return nil, nil
	}
	raw, err := credentials.ReadPrivateFile(m.path(secretFile))
	if err != nil {
		return nil, err
	}
	if secret, err := credentials.ParseSecret(raw); err == nil && secret.Len() >= protocol.MinSecretLen {
		return secret.Bytes(), nil
	}
	return nil, fmt.Errorf("%s has no usable cluster secret: move it away", m.path(secretFile))
}

// write writes the files of a new node, and returns the settings as the node will read them.
func (m *Machine) write(inv Invitation, v values) (settings.Settings, error) {
	if m.DryRun {
		return v.load(anySecret)
	}
	v["auth-token-file"] = m.path(secretFile)
	variables, err := m.planAionDB(inv)
	if err == nil {
		err = os.MkdirAll(m.ConfigDir, passable)
	}
	if err == nil && !exists(m.path(secretFile)) {
		err = m.create(secretFile, append(slices.Clip(inv.Secret), '\n'))
	} else if err == nil && m.Service != nil { // the node must be able to read it
		err = errors.Join(os.Chown(m.path(secretFile), -1, m.serviceOwner().GID),
			os.Chmod(m.path(secretFile), 0o640)) //nolint:gosec // G302: the group is that of the service
	}
	if err == nil && variables != nil {
		err = m.placeForNode(aiondbFile, variables, os.Rename) // it has all that the old file has
	}
	if err == nil && m.Service != nil { // also without systemd
		err = m.makeDataDir()
	}
	if err == nil {
		err = m.create(ConfigFile, v.text())
	}
	if err != nil {
		return settings.Settings{}, err
	}
	return m.read(nil)
}

// makeDataDir creates the data directory, and gives it to the service. It may be a new mount.
func (m *Machine) makeDataDir() error {
	if m.Service == nil {
		return os.MkdirAll(m.DataDir, passable)
	}
	owner := m.serviceOwner()
	return errors.Join(os.MkdirAll(m.DataDir, 0o700), os.Lchown(m.DataDir, owner.UID, owner.GID))
}

// read returns the settings of the node on this machine. It fails if the operator asks for others.
func (m *Machine) read(asked values) (settings.Settings, error) {
	v := values{"config": m.path(ConfigFile)}
	has, err := v.load()
	if err == nil && !has.Enabled {
		err = errors.New("it is switched off")
	}
	if err != nil {
		return has, fmt.Errorf("this machine has a node already, whose settings in %s are not usable:\n%w", v["config"], err)
	}
	for _, name := range slices.Sorted(maps.Keys(asked)) {
		wanted, err := values{"config": v["config"], name: asked[name]}.load()
		if err != nil || !slices.Equal(wanted.Describe(), has.Describe()) {
			return has, m.differs(settings.Option{Name: name}.FileKey())
		}
	}
	return has, nil
}

func (m *Machine) differs(what string) error {
	return fmt.Errorf("this machine has a node already, and its %s differs: nothing was changed. Repeat the first "+
		"command as it was, or edit %s and restart the node", what, m.path(ConfigFile))
}

// addressOf returns where other nodes reach the HA port of a node.
func addressOf(s settings.Settings) string {
	if s.Node.AdvertiseAddr != "" {
		return s.Node.AdvertiseAddr
	}
	return s.Node.Nodes[s.Node.NodeID-1]
}

// checkAddress fails if the operator names another address than the node has.
func (m *Machine) checkAddress(ctx context.Context, s settings.Settings, given string) error {
	if given == "" {
		return nil
	}
	has, _ := resolve(ctx, addressOf(s)) // then it differs
	at, err := findOwn(ctx, []endpoint{has}, given)
	if err == nil && at < 0 {
		err = m.differs("address")
	}
	return err
}
