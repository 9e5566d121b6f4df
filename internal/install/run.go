package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/postgres"
)

// beginPatience is how long the last founder waits until the first database is created and copied.
const beginPatience = 2 * time.Minute

func (m *Machine) introduce(s settings.Settings) {
	if m.DryRun {
		m.say("This machine would run node %s at %s, with its data in %s.", s.Node.NodeID, addressOf(s), s.Node.DataDir)
		return
	}
	m.say("This machine is node %s at %s. Its settings are in %s.", s.Node.NodeID, addressOf(s), m.path(ConfigFile))
	if s.APITLS {
		m.say("Its dashboard is at https://%s/, with the token from `%s`.", atPort(addressOf(s), portOf(s.APIAddr)),
			m.command("aiondb-ha", "token", "--api-read", "--config", m.path(ConfigFile)))
	}
}

// next prints a step and its command.
func (m *Machine) next(step, command string) {
	m.say("Next, %s:", step)
	m.say("    %s", command)
}

// run starts the node, makes it a member, and says what is left to do.
func (m *Machine) run(ctx context.Context, inv Invitation, s settings.Settings, own Own) error {
	if m.Systemctl != nil {
		if err := m.start(ctx, nodeUnit); err != nil {
			return err
		}
	}
	local := inv.ask(ctx, ownAPI(s))
	switch {
	case local.err != nil && m.Systemctl != nil:
		return fmt.Errorf("the service runs, but its API does not answer: %w: see `sudo journalctl -u %s`", local.err,
			nodeUnit)
	case local.err != nil:
		m.next("start the node", m.serveCommand(s))
		m.say("Then repeat this command, which goes on from there.")
		return nil
	}
	defer local.client.Close()
	if len(s.Node.Join) > 0 && local.status.Quorum.Voters == 0 {
		return m.admit(ctx, inv, s, own)
	}
	if local.status.Quorum.Voters == 0 {
		if len(inv.Founders) > 0 && !slices.Equal(inv.Founders, s.Node.Nodes) {
			return fmt.Errorf("the invitation has the nodes %s, and this machine has %s, so their cluster cannot begin: "+
				"correct cluster_nodes in %s and restart the node, or use the right invitation", strings.Join(inv.Founders, ","),
				strings.Join(s.Node.Nodes, ","), m.path(ConfigFile))
		}
		var missing []string
		for _, a := range inv.survey(ctx) {
			if a.err != nil {
				missing = append(missing, hostOf(a.address))
			}
		}
		if len(missing) > 0 {
			m.say("The node runs. The cluster begins when all %d run.", len(s.Node.Nodes))
			m.next(fmt.Sprintf("copy %s to %s, and run there", ForNode.File(), strings.Join(missing, " and ")),
				m.setupCommand("join", ForNode.File()))
			return nil
		}
	}
	return m.awaitCluster(ctx, local, s)
}

// serveCommand returns the command that starts the node.
func (m *Machine) serveCommand(s settings.Settings) string {
	if m.Service != nil && exists("/run/systemd/system") {
		return m.command("systemctl", "enable", "--now", nodeUnit)
	}
	line := "aiondb-ha serve --config " + quote(m.path(ConfigFile))
	if s.Engine == settings.EngineAionDB {
		line = "sh -ac " + quote(". "+quote(m.path(aiondbFile))+"; exec "+line)
	}
	if m.Service != nil {
		line = "sudo -u " + quote(m.Service.Username) + " " + line
	}
	return line
}

// admit asks the cluster to add a node that runs and takes no part yet.
func (m *Machine) admit(ctx context.Context, inv Invitation, s settings.Settings, own Own) error {
	cluster, id := inv.survey(ctx), s.Node.NodeID
	if !cluster.begun() {
		return errors.New("the node runs, but no member of its cluster answers: repeat this command when one does")
	}
	c := cluster.best().client
	defer c.Close()
	r, err := readRoster(ctx, c)
	if err != nil {
		return err
	}
	change, changed := r.change(id)
	_, unclaimed := c.Get(ctx, claimKey(id))
	switch {
	case unclaimed != nil && !hasCode(unclaimed, api.CodeNotFound):
		return fmt.Errorf("the node runs, but the cluster does not answer: %w: repeat this command", unclaimed)
	case changed && change.Identity == "":
		return fmt.Errorf("the cluster has removed node %s: to use this machine anew, see docs/operate/members.md", id)
	case r.has(id) && unclaimed != nil:
		// The disk may only be missing, and then has a copy of the data. So an operator decides.
		m.say("The node runs, and the cluster knows node %s already. `%s` says what it waits for.", id, m.statusCommand())
		m.next("if its former data is lost for good, run on another node", m.command("aiondb-ha", "node", "replace",
			id.String()))
		return nil
	case !r.has(id):
		add := api.AddMember{Address: addressOf(s), Replica: own.Replica, AcceptRisk: own.AcceptRisk,
			Reason: "`aiondb-ha setup join`"}
		if _, err := c.AddMember(ctx, add); err != nil && strings.Contains(err.Error(), "--yes") { // it has been reached
			return fmt.Errorf("the node runs, but the cluster has not added it: %w", err)
		} else if err != nil {
			return fmt.Errorf("the node runs, but the cluster has not added it: %w\nThe other nodes must reach port %d of this "+
				"machine, with TCP and UDP. You can repeat this command", err, portOf(add.Address))
		}
	}
	_, _ = c.Delete(ctx, claimKey(id)) // a key that stays does no harm
	if own.Replica {
		m.say("The cluster has added it. It follows the primary, and gets no vote.")
	} else {
		m.say("The cluster has added it. It gets its vote when it has caught up.")
	}
	m.next("see how far it is", m.statusCommand())
	return nil
}

// awaitCluster waits until the cluster can commit, and says how to use it.
func (m *Machine) awaitCluster(ctx context.Context, local answer, s settings.Settings) error {
	waiting, cancel := context.WithTimeout(ctx, beginPatience)
	defer cancel()
	began, reason := time.Now(), "its API does not answer"
	for told := false; ; {
		status, err := local.client.Status(waiting)
		nodes, _ := local.client.Nodes(waiting) // then there is no primary in it
		primary := slices.IndexFunc(nodes, func(n api.NodeInfo) bool { return n.Primary && serves(n) })
		// A cluster that has run before may have a node that is down.
		if primary >= 0 && (local.status.Epoch > 0 || !slices.ContainsFunc(nodes, func(n api.NodeInfo) bool {
			return !serves(n)
		})) {
			m.welcome(nodes[primary], s)
			return nil
		}
		if err == nil {
			reason = cmp.Or(status.Blocked, status.RestartRisk, "a database does not serve")
		}
		if !told && time.Since(began) > pace.Patience {
			told = true
			m.say("Waiting for the cluster: %s.", reason)
		}
		select {
		case <-time.After(pace.Poll):
		case <-waiting.Done():
			return fmt.Errorf("the node runs, but the cluster is not ready: %s. See `%s`", reason, m.statusCommand())
		}
	}
}

func serves(n api.NodeInfo) bool {
	return n.Alive && (n.Witness || n.Condition != nil && n.Condition.Serving) && (n.Primary || n.NotReady == "")
}

// welcome says how to use a cluster that runs.
func (m *Machine) welcome(primary api.NodeInfo, s settings.Settings) {
	m.say("The cluster runs. Its primary is node %s at %s.", primary.NodeID, primary.DatabaseAddress)
	proxy := m.setupCommand("proxy", ForProxy.File())
	switch s.Engine {
	case settings.EnginePostgres:
		m.next("create the application's role and database on the machine of the primary", m.command("psql", "-h",
			filepath.Join(m.DataDir, engines.Postgres.Dir), "-p", strconv.Itoa(portOf(primary.DatabaseAddress)), "-U",
			postgres.AdminRole))
	case settings.EngineAionDB:
		if has, err := m.sharedAionDB(); err == nil && has[aiondbPassword] == "" || m.readIntake().From != "" {
			m.say("Next, log in with a role of the adopted database. Each has kept its password.")
		} else { // a machine that has joined cannot tell whether an operator has put them there for an adoption
			m.next("read the name and the password of AionDB's administrator, unless an adopted database had that role",
				m.command("grep", "BOOTSTRAP", m.path(aiondbFile)))
		}
	default:
		m.next("look at it", m.statusCommand())
		return
	}
	m.say("Then copy %s from the first machine to the application's, and run there:", ForProxy.File())
	m.say("    %s", proxy)
}
