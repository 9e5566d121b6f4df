package install

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/backrest"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/protocol"
)

// archiveTimeout is how long a commit waits for the archive on a quiet server, unless the operator has chosen that.
const archiveTimeout = "60s"

// Repository is what the operator says about the place for backups.
type Repository struct {
	Location string
	Options  backrest.Options // in addition to those that the machine has for that location
	KeepDays int              // 0: as before
}

// SetUp prepares this machine for backups into a repository. On the last data node it also switches the archive on,
// for which it calls restart with the node's data directory. So no node archives before all have shown that they reach
// the same repository.
func (b *Backups) SetUp(ctx context.Context, r Repository, restart func(dataDir string) error) error {
	m := b.machine
	err := b.await(ctx, "the server of this machine does not serve", func(s api.Status, _ []api.NodeInfo) string {
		if s.Condition == nil || s.Condition.Serving {
			return ""
		}
		return s.Condition.Fault // as for a moment after setup join
	})
	if err != nil {
		return err
	}
	has, err := b.serverSettings(ctx)
	if err != nil {
		return err
	}
	if !b.active && has["archive_command"]+has["archive_library"] != "" {
		return errors.New("the server has an archive_command or archive_library of your own, which stays as it is. To " +
			"replace it, remove it first, as with `aiondb-ha postgres unset archive_command`")
	}
	if err := b.choose(r); err != nil {
		return err
	}
	if err := m.checkRepository(ctx, b.tool, b.active); err != nil {
		return err
	}
	if m.DryRun {
		_, err := b.unprepared(ctx)
		m.say("This machine would use %s. Only a real run tries to write there.", b.tool.Options.Location())
		return err
	}
	own := probe{Location: b.tool.Options.Location(), Token: rand.Text()}
	if _, err := b.client.Delete(ctx, probeKey(b.status.NodeID)); err != nil && !hasCode(err, api.CodeNotFound) {
		return err
	} else if _, err := b.unprepared(ctx); err != nil {
		return err
	} else if err := leaveProbe(ctx, b.tool, own.Token); err != nil {
		return err
	} else if err := m.writeBackup(ctx, b.settings, b.tool); err != nil {
		return err
	} else if err := b.openToService(ctx); err != nil {
		return err
	}
	m.say("This machine reaches %s. pgBackRest's settings are in %s.", own.Location, m.path(backrestFile))
	value, _ := json.Marshal(own) // texts cannot fail
	if _, err := b.client.Put(ctx, probeKey(b.status.NodeID), value); err != nil {
		return err
	}
	if others, err := b.unprepared(ctx); err != nil {
		return err
	} else if len(others) > 0 {
		m.say("There are no backups yet. Next, run the same command on %s.", strings.Join(others, " and "))
		return nil
	}
	if err := b.switchOn(ctx, has, restart); err != nil {
		return fmt.Errorf("%w\nall nodes are prepared, but the archive may still be off: repeat this command", err)
	}
	if m.Systemctl == nil {
		m.next("take a backup on the primary's machine, and repeat that daily", m.command("aiondb-ha", "backup", "--dir",
			m.ConfigDir))
	} else {
		m.say("The cluster archives its WAL. The primary takes a first backup within a minute, and then one each night.")
	}
	return nil
}

// choose gives the tool the options for a repository.
func (b *Backups) choose(r Repository) error {
	options, err := backrest.At(r.Location)
	if err != nil {
		return err
	}
	if before := b.tool.Options; before.Location() == options.Location() {
		options = before
	} else if before != nil && b.active {
		return fmt.Errorf("the cluster archives to %s. To change that, first run `aiondb-ha postgres unset "+
			"archive_command`, and then this command on each machine", before.Location())
	}
	if options, err = options.With(r.Options); err == nil && r.KeepDays > 0 {
		options.Keep(r.KeepDays)
	}
	b.tool.Options, b.tool.Config = options, ""
	return err
}

// serverSettings returns what the files of this machine's server say about the archive.
func (b *Backups) serverSettings(ctx context.Context) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, pace.PatienceLong)
	defer cancel()
	s := serverOf(b.settings)
	conn, err := pgwire.Connect(ctx, s.Dir, s.Port, s.Role, "postgres")
	if err != nil {
		return nil, fmt.Errorf("the server of this machine does not answer: %w: see `%s`", err, b.machine.statusCommand())
	}
	defer conn.Close()
	rows, err := conn.Query(ctx,
		"SELECT lower(name), setting FROM pg_file_settings WHERE name ~* '^archive' ORDER BY seqno")
	has := map[string]string{}
	for _, row := range rows {
		has[row[0]] = row[1]
	}
	return has, err
}

// checkRepository rejects the repository of another cluster, and one that lacks the backups of an active one.
func (m *Machine) checkRepository(ctx context.Context, t backrest.Tool, active bool) error {
	if dir := t.Options.Dir(); dir != "" {
		if err := m.checkVisible(dir); err != nil {
			return err
		}
	}
	if empty, err := isEmpty(t.Options.Dir()); t.Options.Dir() != "" && err != nil && !errors.Is(err, os.ErrPermission) {
		return fmt.Errorf("%w: create the directory on storage that all machines have mounted", err)
	} else if empty && !active && m.DryRun {
		return nil
	} else if empty && !active && t.User != nil {
		_ = os.Chown(t.Options.Dir(), int(t.User.Uid), int(t.User.Gid)) // NFS may refuse root; the probe decides
	}
	all, err := t.Stanzas(ctx)
	switch own := slices.ContainsFunc(all, func(s backrest.Stanza) bool { return s.Name == t.Stanza }); {
	case err != nil:
		return withOwnerAdvice(t, err)
	case !own && len(all) > 0:
		return fmt.Errorf("%s has the backups of another cluster (%s), and stays as it is: choose a new directory. A "+
			"restored cluster needs one too", t.Options.Location(), all[0].Name)
	case !own && active:
		return fmt.Errorf("%s lacks this cluster's backups on this machine: mount the storage that the others use. If it "+
			"is lost, run `aiondb-ha postgres unset archive_command`, and set backups up again", t.Options.Location())
	}
	return nil
}

func leaveProbe(ctx context.Context, t backrest.Tool, token string) error {
	return withOwnerAdvice(t, t.LeaveProbe(ctx, token))
}

// withOwnerAdvice adds the usual cause to an error, if the repository belongs to another user.
func withOwnerAdvice(t backrest.Tool, err error) error {
	if owner := ownerOf(t.Options.Dir()); err != nil && t.User != nil && owner != self && owner.UID != int(t.User.Uid) {
		return fmt.Errorf("%w\nthe directory belongs to the user ID %d, and the node has %d here: it must own the "+
			"directory, with the same ID on all machines (docs/postgresql/backup.md)", err, owner.UID, t.User.Uid)
	}
	return err
}

// probe is what a prepared node tells the others through the cluster's keys.
type probe struct {
	Location string `json:"location"`
	Token    string `json:"token"`
}

func probeKey(id protocol.NodeID) string { return "aiondb-ha-setup/backup/" + id.String() }

// unprepared returns the data nodes that the archive waits for. It fails if one has prepared the same location, and
// reaches other storage there.
func (b *Backups) unprepared(ctx context.Context) (names []string, _ error) {
	r, err := readRoster(ctx, b.client)
	if err != nil || b.active {
		return nil, err
	}
	for _, n := range r.nodes {
		if n.Witness || !r.has(n.NodeID) {
			continue
		}
		var theirs probe
		name := fmt.Sprintf("node %s (%s)", n.NodeID, hostOf(n.Address))
		if stored, err := b.client.Get(ctx, probeKey(n.NodeID)); err != nil && !hasCode(err, api.CodeNotFound) {
			return nil, err
		} else if json.Unmarshal(stored.Value, &theirs) != nil {
			names = append(names, name)
		} else if theirs.Location != b.tool.Options.Location() {
			names = append(names, name+", which has "+theirs.Location)
		} else if seen, err := b.tool.SeesProbe(ctx, theirs.Token); err != nil || !seen {
			return nil, cmp.Or(withOwnerAdvice(b.tool, err), fmt.Errorf("%s is not the same repository here as on %s: "+
				"give both the same storage and options, and repeat the command on both", theirs.Location, name))
		}
	}
	return names, nil
}

// writeBackup writes the configuration of pgBackRest and the rights of the units, and starts the timers.
func (m *Machine) writeBackup(ctx context.Context, s settings.Settings, t backrest.Tool) error {
	text, path := t.Options.Text(t.Stanza, serverOf(s)), m.path(backrestFile)
	if m.Service == nil {
		return place(path, text, 0o600, ownerFor(t.User), os.Rename)
	}
	rights := writable(t.Options.Dir())
	job := fmt.Sprintf("[Service]\nUser=%d\n%s%s", t.User.Uid, rights, writable(s.Node.DataDir))
	err := errors.Join(m.placeForNode(backrestFile, text, os.Rename),
		m.dropIn(nodeUnit, "backup", "[Unit]\nAfter=remote-fs.target\n[Service]\n"+rights),
		m.dropIn(backupUnit, "backup", job), m.dropIn(dueUnit, "backup", job))
	if _, missing := exec.LookPath("systemctl"); err != nil || missing != nil {
		return err
	} else if m.Systemctl == nil { // the operator starts the node, and the timers with it
		return systemctl(ctx, "enable", "--quiet", backupUnit+".timer", dueUnit+".timer")
	}
	return cmp.Or(m.Systemctl(ctx, "daemon-reload"), m.start(ctx, backupUnit+".timer"), m.start(ctx, dueUnit+".timer"))
}

// openToService restarts the node if its sandbox keeps it from writing to the repository.
func (b *Backups) openToService(ctx context.Context) error {
	m, dir := b.machine, b.tool.Options.Dir()
	if m.Systemctl == nil || dir == "" || serviceWrites(ctx, dir) {
		return nil
	}
	working := func(s api.Status, _ []api.NodeInfo) string {
		if s.Primary == protocol.NoNode || s.Condition == nil || !s.Condition.Serving {
			return "the database does not serve"
		} else if s.Quorum.Voters < 3 || s.RestartRiskOf != protocol.NoNode && s.RestartRiskOf != s.NodeID {
			return "" // so small a cluster never has a better moment
		}
		return s.RestartRisk
	}
	if err := b.await(ctx, "the node needs a restart, which is not safe now", working); err != nil {
		return err
	}
	m.say("Restarting the node, so that it may write to %s.", dir)
	if err := m.Systemctl(ctx, "restart", nodeUnit); err != nil {
		return err
	} else if !serviceWrites(ctx, dir) {
		return fmt.Errorf("%s is still read-only for the service: see `systemctl cat %s`", dir, nodeUnit)
	}
	return b.await(ctx, "the node has restarted", working)
}

// await waits until obstacle returns "".
func (b *Backups) await(ctx context.Context, what string, obstacle func(api.Status, []api.NodeInfo) string) error {
	for began := time.Now(); ; time.Sleep(pace.Poll) {
		status, unknown := b.client.Status(ctx)
		nodes, err := b.client.Nodes(ctx)
		reason := obstacle(status, nodes)
		if err = cmp.Or(unknown, err); err != nil {
			reason = err.Error()
		}
		if reason == "" {
			return nil
		} else if time.Since(began) > beginPatience || ctx.Err() != nil {
			return fmt.Errorf("%s: %s: see `%s`, and repeat this command", what, reason, b.machine.statusCommand())
		}
	}
}

// switchOn creates the stanza, and makes all servers archive into it. has is the result of serverSettings.
func (b *Backups) switchOn(ctx context.Context, has map[string]string, restart func(string) error) error {
	config := quote(b.machine.path(backrestFile))
	if b.tool.Config = b.machine.path(backrestFile); b.machine.Service == nil { // each node has another directory
		config = `"${PWD%%/data/postgres/*}"/` + backrestFile
	}
	timeout := cmp.Or(strings.TrimLeft(has["archive_timeout"], "0"), archiveTimeout)
	program := "pgbackrest --config=" + config + " --stanza=" + b.tool.Stanza
	wanted := [][2]string{{"archive_mode", "on"}}
	if !b.active {
		if err := b.tool.Create(ctx); err != nil {
			return err
		}
		wanted = append([][2]string{{"archive_timeout", timeout},
			{"restore_command", program + ` archive-get %f "%p"`}, {"archive_command", program + " archive-push %p"}},
			wanted...)
	}
	for _, setting := range wanted {
		if _, err := b.client.SetSetting(ctx, api.DatabaseSettings+setting[0], setting[1]); err != nil {
			return fmt.Errorf("set %s: %w", setting[0], err)
		}
	}
	values, err := clusterSettings(ctx, b.client)
	if err != nil {
		return err
	}
	var pending bool
	err = b.await(ctx, "the settings are committed", func(_ api.Status, nodes []api.NodeInfo) (obstacle string) {
		obstacle, pending = archiveState(nodes, api.SettingsDigest(values))
		return obstacle
	})
	if err != nil || !pending {
		return err
	}
	b.machine.say("Restarting the servers for archive_mode.")
	return restart(b.settings.Node.DataDir)
}

// archiveState returns why a running server does not have the settings for the archive, and whether one needs a restart
// for them.
func archiveState(nodes []api.NodeInfo, digest string) (obstacle string, pending bool) {
	for _, n := range nodes {
		if n.Witness || !n.Alive {
			continue
		} else if n.Condition == nil || n.Condition.Settings == nil || n.Condition.Settings.Digest != digest {
			return fmt.Sprintf("node %s has not applied them", n.NodeID), false
		}
		for _, name := range []string{"archive_mode", "archive_command"} {
			if why := n.Condition.Settings.Unused[name]; why == "pending restart" {
				pending = true
			} else if why != "" {
				return fmt.Sprintf("%s is %s on node %s", name, why, n.NodeID), false
			}
		}
	}
	return "", pending
}

// joinBackups prepares a new node of a cluster that has backups. As a primary it could otherwise archive nothing.
func (m *Machine) joinBackups(ctx context.Context, inv Invitation, v values, peer answer) error {
	s, err := v.load(anySecret)
	if err != nil || s.Engine != settings.EnginePostgres || s.Node.Witness {
		return err
	}
	t := backrest.Tool{Options: inv.Backup, Stanza: stanzaPrefix + peer.status.ClusterID}
	if active, err := archivesTo(ctx, peer.client, t.Stanza); err != nil || !active {
		return err
	} else if inv.Backup == nil {
		return fmt.Errorf("the cluster has backups, and the invitation lacks their repository: run `%s` on a data node, "+
			"and use the new one", m.setupCommand("invite", string(ForNode)))
	}
	if t.User, err = m.serverUser(s); err != nil {
		return err
	} else if err := m.checkRepository(ctx, t, true); err != nil || m.DryRun {
		return err
	} else if err := cmp.Or(leaveProbe(ctx, t, rand.Text()), os.MkdirAll(m.ConfigDir, passable)); err != nil {
		return err
	}
	return m.writeBackup(ctx, s, t)
}
