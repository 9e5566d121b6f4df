package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/aiondb"
	"github.com/aiondb/aiondb-ha/internal/statedir"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

func (a *app) releaseCommand() *cobra.Command {
	return a.data(&cobra.Command{
		Use: "release DIR", Short: "turn a cluster's AionDB database into a plain one",
		Long: "Stop the standbys first, so that none takes over, and then the primary. Run the command there. DIR is the\n" +
			"data directory of the node, or that of a linked server. Afterwards it is a data directory for a standalone\n" +
			"AionDB server. The command first starts a server from the new files. If it finds no program for that, it\n" +
			"says that it has not checked them.\n" +
			"\n" +
			"Nothing is deleted. The node keeps its files, and does not start again. Do not start the other nodes\n" +
			"either: they would continue with their copies.",
		Example: "aiondb-ha release /var/lib/aiondb-ha\naiondb-ha release /var/lib/aiondb-ha --to /var/lib/aiondb",
	}, forAionDB("see docs/postgresql/adoption.md for the way back to a plain server", withDryRun(setupRelease)))
}

func setupRelease(fs *pflag.FlagSet) runner {
	to := fs.String("to", "", "write the plain database to `DIR` instead")
	force := fs.Bool("force", false, "release a node that may lack acknowledged writes")
	flags := addToolFlags(fs)
	return func(a *app, in *input) error {
		dir, err := databaseDir(in.args[0])
		if err = cmp.Or(err, checkRootOwns(*to)); err != nil {
			return err
		}
		tool, missing := flags.tool(a, *force)
		if missing != nil && flags.named(a) != "" {
			return missing
		}
		end, err := aiondb.End(dir)
		switch {
		case err != nil:
			return err
		case end.LSN == 0 && aiondb.HasDatabase(in.args[0]):
			return fmt.Errorf("%s is a plain AionDB directory already", in.args[0])
		case end.LSN > 0 && !*force:
			if err := checkClusterStopped(filepath.Dir(dir), end.Timeline); err != nil {
				return err
			}
		}
		r, err := tool.Release(a.ctx, dir, cmp.Or(*to, in.args[0]))
		switch {
		case errors.Is(err, aiondb.ErrNotLastPrimary):
			return fmt.Errorf("%w: run the command on the primary of that epoch, or accept missing writes with --force", err)
		case errors.Is(err, aiondb.ErrCheckFailed):
			return fmt.Errorf("%w: nothing is released, and the node can start again: to get the files anyway, add "+
				"--unchecked", err)
		case err != nil:
			return err
		case a.dryRun():
			return a.would(in, "make %s a plain AionDB directory, with the data up to %s", term.Safe(r.To),
				describePosition(&r.Position))
		case in.json:
			return a.object(r)
		}
		fmt.Fprintf(a.stdout, "%s is a plain AionDB directory, with the data up to %s\n%s\n", term.Safe(r.To),
			describePosition(&r.Position), describeCheck(r.Checked))
		if missing != nil {
			fmt.Fprintln(a.stdout, "AionDB's server is not on the PATH: keep the nodes' directories until it has started here")
		}
		if r.Before != "" {
			fmt.Fprintf(a.stdout, "the files from before the adoption are in %s\n", term.Safe(r.Before))
		}
		if r.Role != "" {
			fmt.Fprintf(a.stdout, "the cluster's role is no longer needed: DROP ROLE %s\n", term.Safe(r.Role))
		}
		_, err = fmt.Fprintf(a.stdout, "a node that became primary after epoch %d, while this one was down or cut off, has "+
			"newer data; otherwise do not start the other nodes again\n", r.Position.Timeline)
		return err
	}
}

// checkClusterStopped fails if the node in a data directory runs, or one of its peers, which could take writes. It
// also fails if the node has heard of an epoch after the last one in its log.
func checkClusterStopped(dataDir string, last protocol.Epoch) error {
	states, _ := os.ReadDir(filepath.Join(dataDir, "ha")) // without a state there is nobody to ask
	for _, state := range states {
		if _, err := protocol.ParseNodeID(strings.TrimPrefix(state.Name(), "node-")); err != nil {
			continue
		}
		s, err := statedir.OpenSurvivor(filepath.Join(dataDir, "ha", state.Name()),
			func() (*protocol.Position, error) { return nil, nil }, statedir.Peers{})
		if errors.Is(err, logstore.ErrInUse) {
			return fmt.Errorf("%w: stop the standbys, and then this node", err)
		}
		if err != nil {
			return fmt.Errorf("find out whether other nodes run: %w: if none does, repeat with --force", err)
		}
		if err := s.Close(); err != nil {
			return err
		}
		if running := s.Others.Running; len(running) > 0 {
			return fmt.Errorf("nodes %s still run, and may have newer data: stop them, the primary last, and release "+
				"that one", s.Others.List(running))
		}
		if known := max(s.Epoch, protocol.Epoch(s.LogTerm)); known > last {
			return fmt.Errorf("the data of this node ends in epoch %d, but the cluster has gone on to epoch %d: release "+
				"the node for which `aiondb-ha recover` shows the highest position; if that is this one, add --force",
				last, known)
		}
	}
	return nil
}
