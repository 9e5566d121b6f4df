package main

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/daemon"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/internal/statedir"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

func (a *app) recoverCommand() *cobra.Command {
	return a.remote(&cobra.Command{
		Use: "recover [DIR]", Short: "disaster recovery: go on with the remaining nodes after quorum is lost",
		Long: "Leave the remaining nodes running, and ask any of them. Without --yes, the command shows what each has and\n" +
			"which writes would be lost, and changes nothing.\n" +
			"\n" +
			"With --yes and --lost, they go on from the best position among them. All that have data get a vote, so every\n" +
			"write has a second copy. A single node needs --alone. The lost nodes return under their IDs when they are\n" +
			"started, as non-voters, and keep what only they have: aiondb-ha status then names the next step.\n" +
			"\n" +
			"Nodes that were given up can still be a majority of the old cluster. They stop as soon as one of them\n" +
			"reaches a node that has gone on. Until then keep clients away from them.\n" +
			"\n" +
			"With DIR, one stopped node goes on alone, without a second copy, and all others are removed for good. DIR is\n" +
			"ha/node-N in its data directory. Run the command without --yes on every node that is left, and recover the\n" +
			"one with the highest position. It keeps a copy of the directory, and a receipt, recovery.json, with the places\n" +
			"after which acknowledged writes may be missing. To ask running nodes whether they have their state, it needs\n" +
			"the cluster secret from --config. Nodes with empty state directories do not count as a majority. If nodes\n" +
			"have moved, set " + settings.EnvPrefix + "CLUSTER_NODES to the present addresses of all nodes.",
		Example: "aiondb-ha recover\naiondb-ha recover --lost 1,2,3 --yes\n" +
			"aiondb-ha recover /var/lib/aiondb-ha/ha/node-3 --yes",
	}, withDryRun(setupRecover))
}

func setupRecover(fs *pflag.FlagSet) runner {
	yes := fs.Bool("yes", false, "do it")
	names := fs.StringSlice("lost", nil,
		"`IDS` of the lost nodes, such as 1,2; with DIR only needed if their machines do not answer")
	alone := fs.Bool("alone", false, "if only one node with data remains, acknowledge writes without a second copy")
	return func(a *app, in *input) (err error) {
		var lost []protocol.NodeID
		for _, name := range *names {
			id, err := protocol.ParseNodeID(name)
			if err != nil {
				return misused("--lost: %v", err)
			}
			lost = append(lost, id)
		}
		if len(in.args) == 0 {
			return recoverRunning(a, in, api.Recover{Confirm: *yes, Lost: lost, Alone: *alone, Reason: "`aiondb-ha recover`"})
		}
		if in.node.api != "" {
			return misused("--api asks a running node, and DIR is that of a stopped one: omit one of them")
		}
		dir, err := filepath.Abs(in.args[0])
		if err != nil {
			return err
		}
		if err := daemon.CheckOwner(dir); err != nil {
			return err
		}
		environ := a.environ
		if in.node.config != "" {
			environ = append(slices.Clone(environ), settings.EnvPrefix+"CONFIG="+in.node.config)
		}
		nodes, secrets, err := settings.Peers(environ)
		if err != nil {
			return err
		}
		in.dir = filepath.Join(dir, "..", "..")
		shown := notation(a.engineOf(in))
		position := func() (*protocol.Position, error) { return engines.End(a.ctx, in.dir) }
		s, err := statedir.OpenSurvivor(dir, position,
			statedir.Peers{Nodes: nodes, Credentials: credentials.Set(secrets)})
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, s.Close()) }()
		s.LogicalSlots = postgres.LogicalSlots(filepath.Join(dir, "..", "..", engines.Postgres.Dir))
		if *yes && a.dryRun() {
			if err := s.Check(lost); err != nil {
				return err
			}
		}
		if !*yes || a.dryRun() {
			if in.json {
				return a.object(s)
			}
			return showSurvivor(a, s, shown)
		}
		receipt, err := s.Recover("`aiondb-ha recover`", lost)
		if err != nil {
			return err
		}
		removed := ""
		if len(receipt.GivenUp) > 0 {
			removed = fmt.Sprintf("nodes %s are removed: empty their directories, and add them with new IDs\n"+
				"save their databases first: they may have the writes that are missing here\n",
				protocol.ListNodes(receipt.GivenUp))
		}
		if n := len(receipt.Shards); n > 0 {
			removed += fmt.Sprintf("%d shards have no node any more: assign them again; recovery.json lists them\n", n)
		}
		return a.result(in, receipt, "node %s is a cluster of its own: start it\n"+
			"missing may be: replicated state after term %d, index %d, and data after %s\n%sthe directory as it was: %s",
			receipt.Node, receipt.Raft.Term, receipt.Raft.Index, shown.position(receipt.Position), removed,
			term.Safe(receipt.Backup))
	}
}

// recoverRunning gives an order to the nodes that run.
func recoverRunning(a *app, in *input, order api.Recover) error {
	c, err := a.clientWith(in, cmp.Or(time.Duration(in.timeout), api.MaxTimeout))
	if err != nil {
		return err
	}
	r, err := c.Recover(a.ctx, order)
	if err != nil {
		return err
	}
	if in.json {
		return a.object(r)
	}
	return showRecovery(a, r, notation(a.engineOf(in)))
}

func showRecovery(a *app, r api.Recovery, shown notation) error {
	tab := term.NewTable()
	row := func(name, format string, args ...any) { tab.Row(a.style().Dim(name), fmt.Sprintf(format, args...)) }
	voters := 0
	for _, n := range r.Remaining {
		has := shown.position(&n.Position)
		switch {
		case n.Witness:
			has = "a witness"
		case n.Foreign:
			has = fmt.Sprintf("data that is not the cluster's: it is no copy until `aiondb-ha node discard %s`", n.NodeID)
		case n.NodeID == r.Best:
			has += ", the best position"
		}
		if n.Voter {
			voters++
		} else {
			has += ", without a vote"
		}
		row("node "+n.NodeID.String(), "%s", has)
	}
	ahead := api.StatelessNode{Position: r.Position}
	for _, n := range r.Stateless {
		has := "no known data"
		if n.Position != (protocol.Position{}) {
			has = shown.position(&n.Position)
		}
		row("node "+n.NodeID.String(), "%s; it has lost its state directory, and counts as lost", has)
		if n.Position.Compare(ahead.Position) > 0 {
			ahead = n
		}
	}
	lost := protocol.ListNodes(r.Lost)
	if len(r.Lost) > 0 {
		row("lost", "nodes %s", lost)
	}
	if !r.LastContact.IsZero() {
		row("last contact", "%s; earlier writes can be missing too", r.LastContact.Format(time.RFC3339))
	}
	missing := "all writes after " + shown.position(&r.Position)
	if r.Seen.Compare(r.Position) > 0 {
		missing += "; the lost nodes had reached at least " + shown.position(&r.Seen)
	}
	row("missing", "%s", missing)
	row("", "changes of keys, settings and members after term %d, index %d", r.RaftTerm, r.RaftIndex)
	if r.Shards > 0 {
		row("shards", "%d of the lost nodes lose their assignment", r.Shards)
	}
	slotRows(r.LogicalSlots, row)
	if r.UndoneUpgrade != 0 {
		row("upgrade", "that to version %d is taken back, and the old version goes on", r.UndoneUpgrade)
	}
	command, needs := "aiondb-ha recover", fmt.Sprintf("a write needs %d of the %d voters", voters/2+1, voters)
	if len(r.Lost) > 0 {
		command += " --lost " + strings.ReplaceAll(lost, " ", "")
	}
	if voters == 1 {
		command, needs = command+" --alone", "a write has no second copy"
	}
	row("afterwards", "%s", needs)
	if err := tab.Write(a.stdout, a.style()); err != nil {
		return err
	}
	next := "Nothing was changed. The lost nodes may only be cut off, and still write: keep clients away from them.\n" +
		"Then accept the loss with: " + command + " --yes"
	if r.Done {
		next = "The remaining nodes go on, and elect a primary now: see aiondb-ha status. Keep clients away from the lost\n" +
			"nodes until they have returned."
	}
	if ahead.NodeID != protocol.NoNode {
		next = rescue(ahead.NodeID, r.Done) + "\n\n" + next
	}
	_, err := fmt.Fprintln(a.stdout, "\n"+next)
	return err
}

// rescue tells how to keep the writes that only a node without its state directory has.
func rescue(id protocol.NodeID, done bool) string {
	if done {
		return fmt.Sprintf("Node %s has writes that the cluster now lacks: save its database before you replace it.", id)
	}
	return fmt.Sprintf("Node %s has writes that a recovery would give up. To keep them, put its state directory back,\n"+
		"or stop all nodes and let a new cluster adopt its data: see docs/runbooks/lost-quorum.md.", id)
}

func showSurvivor(a *app, s *statedir.Survivor, shown notation) error {
	tab := term.NewTable()
	row := func(name, format string, args ...any) { tab.Row(a.style().Dim(name), fmt.Sprintf(format, args...)) }
	if slices.Contains(s.Voters, s.Node) {
		row("node", "%s of the voters %s", s.Node, protocol.ListNodes(s.Voters))
	} else {
		row("node", "%s, a replica; the voters are %s", s.Node, protocol.ListNodes(s.Voters))
	}
	row("database", "%s", shown.position(s.Position))
	row("raft", "log up to term %d, index %d; current term %d", s.LogTerm, s.Index, s.Term)
	row("epoch", "%d", s.Epoch)
	if !s.LastWrite.IsZero() {
		row("last write", "%s", s.LastWrite.Format(time.RFC3339))
	}
	for _, others := range []struct {
		name, format string
		ids          []protocol.NodeID
	}{
		{"running", "nodes %s", s.Others.Running},
		{"empty", "nodes %s run with empty state directories, and have no vote", s.Others.Empty},
		{"stopped", "nodes %s", s.Others.Stopped},
		{"unreachable", "nodes %s: they may run, and this machine may be cut off", s.Others.Unreachable},
	} {
		if len(others.ids) > 0 {
			row(others.name, others.format, s.Others.List(others.ids))
		}
	}
	if len(s.Shards) > 0 {
		row("shards", "%d of the other nodes lose their assignment; --json lists them", len(s.Shards))
	}
	slotRows(s.LogicalSlots, row)
	if s.Objection != "" {
		row("refused", "%s", term.Safe(s.Objection))
	}
	if s.Others.Silent != "" {
		row("unclear", "whether the running nodes have their state: %s", term.Safe(s.Others.Silent))
	}
	if err := tab.Write(a.stdout, a.style()); err != nil {
		return err
	}
	if len(s.Others.Stopped)+len(s.Others.Unreachable) > 0 {
		fmt.Fprintln(a.stdout, "\n"+
			"The nodes were looked for at these addresses only. If one has moved, it may still run: set\n"+
			settings.EnvPrefix+"CLUSTER_NODES to the present addresses of all nodes, and repeat the command.")
	}
	_, err := fmt.Fprintln(a.stdout, "\n"+
		"Nothing was changed. With --yes this node goes on alone, and all others are removed. Acknowledged\n"+
		"writes that it does not have are lost. Choose the node with the highest position of the database.\n"+
		"To go on with all remaining nodes instead, start them, and run the command without a directory.")
	return err
}

// slotRows names the logical slots whose consumers a recovery stops.
func slotRows(names []string, row func(name, format string, args ...any)) {
	if len(names) > 0 {
		row("logical slots", "%s: their consumers may have read missing writes", term.Safe(strings.Join(names, ", ")))
		row("", "each gets an error until you decide: see docs/postgresql/replication.md#held-slots")
	}
}
