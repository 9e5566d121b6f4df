package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/overview"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// orderTimeout is how long one server may take to reload or restart, without --timeout.
	orderTimeout = 10 * time.Minute
	// restartPatience is how long a restart waits until the cluster can do without a server.
	restartPatience = 15 * time.Second
	restartPoll     = 200 * time.Millisecond
)

func (a *app) postgresCommand() *cobra.Command {
	const restartNodes = "restart the nodes one by one, each when `aiondb-ha status` calls that safe"
	const whichDir = "DIR is its data directory. A machine that setup has made needs none.\n"
	const where = "Run it as root or as the user of PostgreSQL, on the machine of a node.\n" + whichDir +
		"It stops at the first server whose configuration has an error, and leaves that one as it is."
	return a.group("postgres", "configure, restart, copy, adopt or upgrade PostgreSQL servers",
		a.postgresSetCommand(), a.postgresUnsetCommand(), a.postgresShowCommand(),
		a.remote(&cobra.Command{Use: "reload [DIR]", Short: "make all servers read their configuration", Long: where,
			Example: "aiondb-ha postgres reload"}, forPostgres(restartNodes, withDryRun(simple(runReload)))),
		a.remote(&cobra.Command{Use: "restart [DIR]", Short: "restart the servers one by one, the primary last",
			Long:    where + endsSessions,
			Example: "aiondb-ha postgres restart"}, forPostgres(restartNodes, withDryRun(simple(runRestart)))),
		a.data(&cobra.Command{Use: "recopy [DIR]", Short: "replace the data of a replica by a copy of the primary's",
			Long: "Run it as root or as the user of PostgreSQL, on the machine of the replica.\n" + whichDir +
				"The old data is removed when the copy is complete. The request lapses if the primary changes before.",
			Example: "aiondb-ha postgres recopy"},
			forPostgres("use `aiondb-ha node discard ID`, or see docs/runbooks/rebuild-node.md",
				withDryRun(simple(runRecopy)))),
		a.data(&cobra.Command{Use: "check-adoption PGDATA DIR", Short: "show what --pg-adopt would change or lose",
			Long: "PGDATA is the data directory of the server, which may still run. DIR is the one that the node will\n" +
				"have. Run it as the user of the node. It changes nothing, and fails if the adoption would be refused.",
			Example: "aiondb-ha postgres check-adoption /var/lib/postgresql/15/main /var/lib/aiondb-ha"}, setupCheckAdoption),
		a.postgresUpgradeCommand(), a.installGuardCommand())
}

func runReload(a *app, in *input) error {
	return a.orderServers(in, "reloaded", postgres.Reload, false)
}

func runRestart(a *app, in *input) error {
	return a.orderServers(in, "restarted", postgres.Restart, true)
}

// orderServers sends an order to each node with data, the primary last: replicas need its limits first.
func (a *app) orderServers(in *input, done string, send func(context.Context, string, protocol.NodeID) error,
	interrupts bool) error {
	c, err := a.client(in)
	if err != nil {
		return err
	}
	nodes, err := c.Nodes(a.ctx)
	if err != nil {
		return err
	}
	dir, err := a.dataDir(in)
	if err != nil {
		return err
	}
	nodes, absent := takersOfOrders(nodes)
	sortForOrders(nodes)
	if interrupts {
		a.askAndNoteSessions(c, "the restart")
	}
	limit := cmp.Or(time.Duration(in.timeout), orderTimeout)
	var finished []protocol.NodeID
	for len(finished) < len(nodes) {
		left := nodes[len(finished):]
		followPrimary(a.ctx, c, left)
		n := left[0]
		err := attendOrder(a.ctx, c, n.NodeID, limit, func(ctx context.Context) error {
			if interrupts {
				if err := a.awaitServers(ctx, c, n.NodeID); err != nil {
					return err
				}
			}
			defer a.showHandover(c)()
			return send(ctx, filepath.Join(dir, engines.Postgres.Dir), n.NodeID)
		})
		if errors.Is(err, errLeftCluster) {
			fmt.Fprintf(a.stderr, "node %s %v, and is left out\n", n.NodeID, err)
			nodes = slices.Delete(nodes, len(finished), len(finished)+1)
			continue
		} else if err != nil && followPrimary(a.ctx, c, left) {
			continue
		} else if err != nil && a.dryRun() {
			return fmt.Errorf("it would stop at node %s, and nothing was changed: %s", n.NodeID, term.Safe(err.Error()))
		} else if err != nil {
			return fmt.Errorf("stopped at node %s, after %d of %d: %s", n.NodeID, len(finished), len(nodes),
				term.Safe(err.Error()))
		}
		if finished = append(finished, n.NodeID); !in.json && !a.dryRun() {
			fmt.Fprintf(a.stdout, "node %s: %s\n", n.NodeID, done)
		}
	}
	if interrupts && !a.dryRun() {
		awaitStatus(a.ctx, nodes, c.Verdict)
	}
	if len(absent) > 0 && a.dryRun() {
		return fmt.Errorf("node %s does not answer, and would be left out", strings.Join(absent, " and "))
	} else if a.dryRun() {
		return a.would(in, "have the servers %s in this order: nodes %s", done, strings.Trim(fmt.Sprint(finished), "[]"))
	}
	if len(absent) > 0 {
		return fmt.Errorf("node %s does not answer, and was left out. All others are %s. If it is stopped, its next start "+
			"does the same; otherwise repeat this command when it is back", strings.Join(absent, " and "), done)
	}
	if in.json {
		return a.object(map[string]any{done: finished})
	}
	return nil
}

// awaitStatus waits until no node calls one of the restarted servers down. The nodes hear of each other with a delay,
// and the replicas reconnect after the primary's restart. A fault that outlasts restartPatience is left to the status.
func awaitStatus(ctx context.Context, restarted []api.NodeInfo,
	verdict func(context.Context) (api.Verdict, api.Status, error)) {
	ctx, cancel := context.WithTimeout(ctx, restartPatience)
	defer cancel()
	isDown := func(f protocol.Finding) bool {
		return f.Code == findings.DatabaseDown &&
			slices.ContainsFunc(restarted, func(n api.NodeInfo) bool { return n.NodeID == f.Node && !delayed(n) })
	}
	// A verdict has the findings of all nodes. Another node may reuse older ones until the second look.
	for wasUp := false; ; {
		v, _, err := verdict(ctx)
		up := !slices.ContainsFunc(v.Findings, isDown)
		if err != nil || up && wasUp { // an earlier release has no verdict
			return
		}
		select {
		case <-time.After(overview.FreshFor):
			wasUp = up
		case <-ctx.Done():
			return
		}
	}
}

// followPrimary moves a node that has become primary to the end of those that are left, and reports whether it was the
// first. That happens once for each node at most.
func followPrimary(ctx context.Context, c *api.Client, left []api.NodeInfo) bool {
	s, err := c.Status(ctx)
	i := slices.IndexFunc(left, func(n api.NodeInfo) bool { return n.NodeID == s.Leader && !n.Primary })
	if err != nil || i < 0 {
		return false
	}
	n := left[i]
	n.Primary = true
	copy(left[i:], left[i+1:])
	left[len(left)-1] = n
	return i == 0
}

// takersOfOrders returns the nodes with a server, apart from the replicas without a vote that do not answer. No commit
// needs those, so they must not keep an update from the others.
func takersOfOrders(all []api.NodeInfo) (nodes []api.NodeInfo, absent []string) {
	for _, n := range all {
		switch {
		case n.Witness:
		case !n.Alive && !n.Voter:
			absent = append(absent, n.NodeID.String())
		default:
			nodes = append(nodes, n)
		}
	}
	return nodes, absent
}

// sortForOrders puts the replicas that need a restart first, and the primary last. A delayed replica comes after the
// others, because it confirms no commit until it has replayed the WAL that it has.
func sortForOrders(nodes []api.NodeInfo) {
	rank := func(n api.NodeInfo) int {
		switch {
		case n.Primary:
			return 2
		case needsRestart(n):
			return -1
		case delayed(n):
			return 1
		}
		return 0
	}
	slices.SortStableFunc(nodes, func(a, b api.NodeInfo) int { return rank(a) - rank(b) })
}

// needsRestart reports whether a replica has a fault while it awaits the restart after an update. The update may be the
// cause, because an old server can fail to load a new library.
func needsRestart(n api.NodeInfo) bool {
	return n.Alive && !n.Primary && n.Condition != nil && n.Condition.Fault != "" && reports(n, findings.DatabaseUpdated)
}

// delayed reports whether a replica replays late on purpose.
func delayed(n api.NodeInfo) bool {
	return n.Alive && !n.Primary && n.Condition != nil && reports(n, codes.PostgresReplayDelayed)
}

func reports(n api.NodeInfo, code string) bool {
	_, found := findings.Find(findings.OfDatabase(n.Condition), code)
	return found
}

// holdsUpRestart returns the index of a voter that does not work, or -1. Replicas that need a restart do not wait for
// each other. One that still confirms commits gets its turn from the primary. Nobody waits for a delayed replica, whose
// stream may be away for hours: the primary gives no turn to a replica that commits need meanwhile.
func holdsUpRestart(nodes []api.NodeInfo, next protocol.NodeID) int {
	repairs := slices.ContainsFunc(nodes, func(n api.NodeInfo) bool { return n.NodeID == next && needsRestart(n) })
	return slices.IndexFunc(nodes, func(n api.NodeInfo) bool {
		return n.Voter && !delayed(n) && (!n.Alive || n.Condition != nil && n.Condition.Fault != "") &&
			(!repairs || !needsRestart(n))
	})
}

// awaitServers waits until the cluster can do without the server of the next node.
func (a *app) awaitServers(ctx context.Context, c *api.Client, next protocol.NodeID) error {
	for began, told := time.Now(), false; ; time.Sleep(restartPoll) {
		nodes, err := c.Nodes(ctx)
		i := holdsUpRestart(nodes, next)
		if err != nil || i < 0 {
			return err
		}
		if !told && time.Since(began) > handoverPoll {
			told = true
			fmt.Fprintf(a.stderr, "the restart of node %s waits until node %s works\n", next, nodes[i].NodeID)
		}
		if time.Since(began) > restartPatience {
			return fmt.Errorf("node %s does not work, so a restart could stop commits: see aiondb-ha status", nodes[i].NodeID)
		}
	}
}

func runRecopy(a *app, in *input) error {
	dir, err := a.dataDir(in)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(a.ctx, restartPatience)
	defer cancel()
	if err := postgres.Recopy(ctx, filepath.Join(dir, engines.Postgres.Dir)); err != nil {
		return err
	}
	if a.dryRun() {
		return a.would(in, "replace the data in %s by a copy of the primary's", term.Safe(dir))
	}
	return a.result(in, map[string]bool{"ordered": true},
		"the copy begins when no commit needs this replica: `aiondb-ha status` shows its progress")
}

func setupCheckAdoption(fs *pflag.FlagSet) runner {
	bin := fs.String("pg-bin", "", "`DIR` of PostgreSQL's programs, as for serve")
	user := fs.String("pg-user", "", "`NAME` of the user that runs PostgreSQL, as for serve")
	return func(a *app, in *input) error {
		from, err := filepath.Abs(a.path(in.args[0]))
		if err != nil {
			return err
		}
		dir, err := filepath.Abs(filepath.Join(a.path(in.args[1]), engines.Postgres.Dir))
		if err != nil {
			return err
		}
		changes, refusal := postgres.CheckAdoption(a.ctx, postgres.Config{Dir: dir, Bin: *bin, User: *user, Adopt: from})
		if refusal != nil {
			refusal = fmt.Errorf("%s cannot be adopted now: %w", from, refusal)
		}
		if in.json {
			return cmp.Or(a.object(map[string]any{"ok": refusal == nil, "changes": append([]string{}, changes...)}), refusal)
		}
		for _, change := range changes {
			fmt.Fprintln(a.stdout, "-", term.Safe(change))
		}
		return refusal
	}
}
