package main

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/daemon"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/internal/statedir"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/protocol"
)

func (a *app) recoverCommand() *cobra.Command {
	return a.data(&cobra.Command{
		Use: "recover DIR", Short: "go on with one node after the majority is lost for good",
		Long: "Stop the node first. DIR is ha/node-N in its data directory. Without --yes, the command shows what the\n" +
			"node has and changes nothing. Run it on every node that is left, and recover the one with the highest\n" +
			"position.\n" +
			"\n" +
			"Nodes that run with empty state directories have no vote, and do not count as a majority.\n" +
			"\n" +
			"If nodes have moved, set " + settings.EnvPrefix + "CLUSTER_NODES to the present addresses of all nodes.\n" +
			"Otherwise the command may not find those that run.\n" +
			"\n" +
			"With --yes, the node becomes a cluster of its own. The command keeps a copy of the directory, and a\n" +
			"receipt, recovery.json, with the places after which acknowledged writes may be missing. All other nodes\n" +
			"are removed: empty their directories, and add them with new IDs.\n" +
			"\n" +
			"Nodes that were given up can still be a majority of the old cluster. They stop as soon as one of them\n" +
			"reaches this node. Until then keep clients away from them.",
		Example: "aiondb-ha recover /var/lib/aiondb-ha/ha/node-3\naiondb-ha recover /var/lib/aiondb-ha/ha/node-3 --yes",
	}, setupRecover)
}

func setupRecover(fs *pflag.FlagSet) runner {
	yes := fs.Bool("yes", false, "do it")
	names := fs.StringSlice("lost", nil,
		"`IDS` of nodes that are lost for good, such as 1,2: needed if their machines do not answer")
	config := fs.String("config", "",
		"config `FILE` of this node: its cluster secret is needed to ask running nodes whether they have their state")
	return func(a *app, in *input) (err error) {
		var lost []protocol.NodeID
		for _, name := range *names {
			id, err := protocol.ParseNodeID(name)
			if err != nil {
				return misused("--lost: %v", err)
			}
			lost = append(lost, id)
		}
		dir, err := filepath.Abs(in.args[0])
		if err != nil {
			return err
		}
		if err := daemon.CheckOwner(dir); err != nil {
			return err
		}
		environ := a.environ
		if *config != "" {
			environ = append(slices.Clone(environ), settings.EnvPrefix+"CONFIG="+*config)
		}
		nodes, secrets, err := settings.Peers(environ)
		if err != nil {
			return err
		}
		position := func() (*protocol.Position, error) { return engines.End(a.ctx, filepath.Join(dir, "..", "..")) }
		s, err := statedir.OpenSurvivor(dir, position,
			statedir.Peers{Nodes: nodes, Credentials: credentials.Set(secrets)})
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, s.Close()) }()
		if !*yes {
			if in.json {
				return a.object(s)
			}
			return showSurvivor(a, s)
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
			receipt.Node, receipt.Raft.Term, receipt.Raft.Index, describePosition(receipt.Position), removed,
			term.Safe(receipt.Backup))
	}
}

func showSurvivor(a *app, s *statedir.Survivor) error {
	tab := term.NewTable()
	row := func(name, format string, args ...any) { tab.Row(a.style().Dim(name), fmt.Sprintf(format, args...)) }
	if slices.Contains(s.Voters, s.Node) {
		row("node", "%s of the voters %s", s.Node, protocol.ListNodes(s.Voters))
	} else {
		row("node", "%s, a replica; the voters are %s", s.Node, protocol.ListNodes(s.Voters))
	}
	row("database", "%s", describePosition(s.Position))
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
		"writes that it does not have are lost. Choose the node with the highest position of the database.")
	return err
}

func describePosition(p *protocol.Position) string {
	if p == nil {
		return "an unknown position: ask the database"
	}
	return fmt.Sprintf("timeline %d, LSN %d", p.Timeline, p.LSN)
}
