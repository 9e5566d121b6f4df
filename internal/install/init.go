package install

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Founding is what the operator says about a new cluster.
type Founding struct {
	Nodes       []string // HOST or HOST:PORT
	Engine      settings.Engine
	Shared      map[string]string // see SharedOptions
	DataPort    int               // default: 200 above the HA port
	Unencrypted bool              // AionDB may have its files outside of dm-crypt
	Source      Source
}

// Init makes this machine the first node of a new cluster, and writes the invitations for the others.
func (m *Machine) Init(ctx context.Context, f Founding, own Own) (err error) {
	inv := Invitation{Kind: ForNode, Engine: f.Engine, Shared: f.Shared, DataPort: f.DataPort}
	for _, node := range f.Nodes {
		address, err := withPort(node)
		if err != nil {
			return err
		}
		inv.Founders, inv.APIs = append(inv.Founders, address), append(inv.APIs, apiOf(address))
	}
	var s settings.Settings
	if exists(m.path(ConfigFile)) {
		if s, err = m.readFounder(ctx, inv, f, own); err == nil {
			inv, err = m.invitation(ctx, s)
		}
	} else {
		s, err = m.found(ctx, &inv, f, own)
	}
	if err != nil {
		return err
	}
	if m.introduce(s); m.DryRun {
		return nil
	}
	for _, kind := range kindsOf(inv.Engine) {
		if err := m.writeInvitation(inv, kind, s); err != nil {
			return err
		}
	}
	return m.run(ctx, inv, s, own)
}

// kindsOf returns the invitations that a cluster has. The proxy is for SQL.
func kindsOf(name settings.Engine) []Kind {
	if engine, _ := engines.Named(name); engine.Server == "" {
		return []Kind{ForNode}
	}
	return []Kind{ForNode, ForProxy}
}

// readFounder returns the settings that the same command has written before.
func (m *Machine) readFounder(ctx context.Context, inv Invitation, f Founding, own Own) (settings.Settings, error) {
	asked := values{"engine": string(inv.Engine), "cluster-nodes": strings.Join(inv.Founders, ",")}
	maps.Copy(asked, inv.Shared)
	maps.Copy(asked, own.Settings)
	s, err := m.read(asked)
	if err != nil {
		return s, err
	}
	variables, err := m.sharedAionDB()
	switch m.DataDir = s.Node.DataDir; {
	case f.Source.String() != "" && f.Source.String() != m.readIntake().From:
		return s, fmt.Errorf("this machine has a node already, which has not begun with %s: nothing was changed. Use new "+
			"machines, or see docs/postgresql/backup.md#reusing-machines", f.Source)
	case f.DataPort != 0 && f.DataPort != portOf(s.DataAddr):
		return s, m.differs("data_addr")
	case f.Unencrypted && err == nil && variables[aiondbUnencrypted] == "":
		return s, m.differs(aiondbFile)
	}
	return s, errors.Join(err, m.checkAddress(ctx, s, own.Address))
}

// found completes the invitation of a new cluster, and writes the files of its first node.
func (m *Machine) found(ctx context.Context, inv *Invitation, f Founding, own Own) (s settings.Settings, err error) {
	if inv.Secret, err = m.readSecret(); err != nil {
		return s, err
	} else if inv.Secret == nil {
		random := make([]byte, protocol.MinSecretLen)
		rand.Read(random) // it never returns an error
		inv.Secret = base64.RawURLEncoding.AppendEncode(nil, random)
	} else {
		m.Warn("the cluster gets the secret that is in " + m.path(secretFile))
	}
	if f.Engine == settings.EngineAionDB {
		var has map[string]string
		has, err = m.sharedAionDB()
		inv.AionDB = newAionDB(f)
		maps.Copy(inv.AionDB, has)
	}
	if f.Engine == settings.EnginePostgres && f.Source.Adopt != "" {
		m.placeBeside(f.Source.Adopt)
	}
	if !m.resumes(f.Source) {
		err = errors.Join(err, m.checkUnused(*inv))
	}
	if err := errors.Join(err, inv.validate()); err != nil {
		return s, err
	}
	data, err := m.inspect(ctx, f.Engine, f.Source)
	if err != nil {
		return s, err
	}
	inv.Major = data.Major
	v, err := m.planFounder(ctx, inv, own)
	if err != nil {
		return s, err
	}
	for _, a := range inv.survey(ctx) {
		if a.foreign() || a.err == nil && a.status.Quorum.Voters > 0 {
			return s, fmt.Errorf("a node runs at %s already, and only one machine founds a cluster: copy %s from there, "+
				"and run `%s`", a.address, ForNode.File(), m.setupCommand("join", ForNode.File()))
		}
	}
	for _, kind := range kindsOf(inv.Engine) {
		err = errors.Join(err, m.checkReplaceable(*inv, kind))
	}
	if err = errors.Join(err, m.check(ctx, *inv, v)); err != nil {
		return s, err
	}
	if n := len(inv.Founders); n < 3 {
		m.Warn(fmt.Sprintf("a cluster of %d stops when one machine fails: add nodes until it has three", n))
	}
	if err := data.bring(ctx, v); err != nil {
		return s, err
	}
	return m.write(*inv, v)
}

// planFounder returns the settings of a node that is in the list of a cluster that has not begun.
func (m *Machine) planFounder(ctx context.Context, inv *Invitation, own Own) (values, error) {
	founders, err := resolveFounders(ctx, inv.Founders)
	if err != nil {
		return nil, err
	}
	at, err := findOwn(ctx, founders, own.Address)
	switch {
	case err != nil:
		return nil, err
	case at < 0:
		return nil, fmt.Errorf("this machine has none of the addresses %s: run the command on one of those machines. "+
			"Others can join when all of them run. Behind NAT, give --address and --bind-addr",
			strings.Join(inv.Founders, ", "))
	case own.Replica:
		return nil, errors.New("--replica: all nodes that found a cluster vote: add this one later, with another address")
	}
	return m.plan(ctx, inv, own, inv.Founders[at],
		values{"node-id": strconv.Itoa(at + 1), "cluster-nodes": strings.Join(inv.Founders, ",")})
}

// Invite writes an invitation to the cluster of the node on this machine.
func (m *Machine) Invite(ctx context.Context, kind Kind) error {
	if !exists(m.path(ConfigFile)) {
		return fmt.Errorf("%s is missing: run the command on the machine of a node", m.path(ConfigFile))
	}
	s, err := m.read(nil)
	if err != nil {
		return err
	}
	if !slices.Contains(kindsOf(s.Engine), kind) {
		return fmt.Errorf("the proxy is for SQL, and this cluster has the engine %s: clients use the API", s.Engine)
	}
	inv, err := m.invitation(ctx, s)
	if err == nil {
		err = m.writeInvitation(inv, kind, s)
	}
	if err != nil {
		return err
	}
	if kind == ForProxy {
		m.next("copy it to the application's machine, and run there", m.setupCommand("proxy", kind.File()))
	} else {
		m.next("copy it to the new machine, and run there", m.setupCommand("join", kind.File()))
	}
	return nil
}

// invitation returns the invitation for a node to the cluster of this machine, with its present members.
func (m *Machine) invitation(ctx context.Context, s settings.Settings) (inv Invitation, err error) {
	if !s.APITLS || s.APICert != "" || len(s.Node.Credentials.CA) > 0 {
		return inv, errors.New("an invitation needs an API with TLS, and nodes without certificates of your own: see " +
			"docs/operate/security.md, or add the machine as docs/operate/members.md says")
	}
	inv = Invitation{Kind: ForNode, Engine: s.Engine, Secret: s.Node.Credentials.Secret.Bytes(), Founders: s.Node.Nodes,
		Shared: map[string]string{}}
	for _, row := range s.Describe() {
		if name := strings.ReplaceAll(row[0], "_", "-"); slices.Contains(SharedOptions, name) {
			inv.Shared[name] = row[1]
		}
	}
	const dataOffset = 2 * apiOffset
	if port := portOf(s.DataAddr); port != portOf(s.Node.BindAddr)+dataOffset {
		inv.DataPort = port
	}
	if s.PGBin != "" {
		inv.Major = majorOf(ctx, postgres.BinInUse(filepath.Join(s.Node.DataDir, engines.Postgres.Dir), s.PGBin))
	}
	if inv.AionDB, err = m.sharedAionDB(); err != nil {
		return inv, err
	}
	if inv.Backup, err = m.readBackup(); err != nil {
		return inv, err
	}
	inv.APIs = inv.present(ctx, s)
	return inv, inv.validate()
}

// present returns the APIs of the nodes that the node on this machine knows, or else those in its settings.
func (inv Invitation) present(ctx context.Context, s settings.Settings) (apis []string) {
	known := slices.Concat(s.Node.Nodes, s.Node.Join, []string{addressOf(s)})
	if own := inv.ask(ctx, ownAPI(s)); own.err == nil && own.status.Quorum.Voters > 0 {
		nodes, _ := own.client.Nodes(ctx) // without them, the settings have to do
		for _, n := range nodes {
			if address, secure := strings.CutPrefix(n.APIAddress, "https://"); secure {
				apis = append(apis, spell(ctx, address, known))
			} else if n.Address != "" {
				apis = append(apis, spell(ctx, apiOf(n.Address), known))
			}
		}
		own.client.Close()
	}
	if apis != nil {
		return apis
	}
	for _, address := range known {
		if address := apiOf(address); !slices.Contains(apis, address) {
			apis = append(apis, address)
		}
	}
	return apis
}

// ownAPI returns the address at which this machine reaches its node.
func ownAPI(s settings.Settings) string {
	if net.ParseIP(hostOf(s.APIAddr)).IsUnspecified() {
		return atPort("127.0.0.1:0", portOf(s.APIAddr))
	}
	return s.APIAddr
}

// checkReplaceable rejects a file in the place of an invitation, unless it is one to the same cluster.
func (m *Machine) checkReplaceable(inv Invitation, kind Kind) error {
	path := filepath.Join(m.Here, kind.File())
	if !exists(path) {
		return nil
	}
	raw, _ := credentials.ReadFile(path) // then it is no invitation
	if old, err := Parse(raw); err != nil || !inv.sharesAuthority(old.authorities()) {
		return fmt.Errorf("%s exists, and is no invitation with the secret of this cluster: remove it, or run the "+
			"command in another directory", path)
	}
	return nil
}

// writeInvitation writes a node's invitation, or its part for a proxy.
func (m *Machine) writeInvitation(inv Invitation, kind Kind, s settings.Settings) (err error) {
	rights, others := "has the cluster secret: delete all copies after use", s.Node.Credentials.OtherSecrets
	proxy, err := inv.forProxy(others...)
	if kind == ForProxy {
		inv, rights = proxy, "can only read"
	} else if len(others) > 0 {
		m.Warn("the cluster is replacing its secret, and a new node gets only the one in use: finish that first")
	}
	if err = errors.Join(err, m.checkReplaceable(proxy, kind)); err != nil {
		return err
	}
	path := filepath.Join(m.Here, kind.File())
	if err := place(path, inv.Text(), 0o600, m.Caller, os.Rename); err != nil {
		return fmt.Errorf("%w: repeat the command in another directory", err)
	}
	m.say("Wrote %s. It %s.", path, rights)
	return nil
}
