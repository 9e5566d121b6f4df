package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	upgradePoll = 100 * time.Millisecond
	// upgradePatience is how long the command waits for a node that does not answer, or that finishes late.
	upgradePatience = 30 * time.Second
)

func (a *app) postgresUpgradeCommand() *cobra.Command {
	return a.remote(&cobra.Command{Use: "upgrade [VERSION]", Short: "take the cluster to a new major version",
		Long: "Install the new version on all machines first, and take a backup. The nodes rehearse while clients go on.\n" +
			"Then the primary stops, pg_upgrade converts its data, and the replicas link theirs. Until the point of no\n" +
			"return, a failure or --cancel brings the old version back. The upgrade goes on if this command ends.\n" +
			"Without VERSION, the command follows the last upgrade, and shows what is left to do." + endsSessions,
		Example: "aiondb-ha postgres upgrade 18 --check\naiondb-ha postgres upgrade 18"},
		forPostgres("check a new AionDB with `aiondb-ha doctor`, and restart the nodes one by one",
			withDryRun(setupPostgresUpgrade)))
}

func setupPostgresUpgrade(fs *pflag.FlagSet) runner {
	check := fs.Bool("check", false, "only rehearse, and change nothing")
	bin := fs.String("pg-bin", "", "`DIR` of the new programs on all machines (default: beside the present ones)")
	cancel := fs.Bool("cancel", false, "go back to the old version, before the point of no return")
	return func(a *app, in *input) error {
		order := (*api.Client).Upgrade
		version, err := strconv.Atoi(in.optional())
		switch named := len(in.args) > 0; {
		case named && (err != nil || version <= 0):
			return misused("%.40q: want a major version, such as 18", in.optional())
		case named && *cancel:
			return misused("--cancel takes no VERSION")
		case !named && (*check || *bin != ""):
			return misused("--check and --pg-bin need VERSION")
		case *bin != "" && !filepath.IsAbs(*bin):
			return misused("--pg-bin %.80q: want a full path, because the nodes use it", *bin)
		case named:
			order = func(c *api.Client, ctx context.Context) (api.Upgrade, error) {
				return c.BeginUpgrade(ctx, api.BeginUpgrade{Version: version, Programs: *bin, OnlyRehearse: *check})
			}
		case *cancel:
			order = (*api.Client).CancelUpgrade
		}
		c, err := a.client(in)
		if err != nil {
			return err
		}
		u, err := order(c, a.ctx)
		if err != nil {
			return err
		} else if u.ID == 0 {
			return errors.New("this cluster has had no upgrade: name the new major version, such as 18")
		}
		switch {
		case a.dryRun() && *cancel:
			return a.would(in, "take the upgrade to version %d back", u.Version)
		case a.dryRun() && len(in.args) > 0:
			return a.would(in, "accept the order for version %d; only --check without --dry-run rehearses it", u.Version)
		}
		if u, err = a.followUpgrade(c, u); err != nil {
			return err
		}
		if in.json {
			err = a.object(u)
		} else {
			describeUpgrade(a.stdout, u)
		}
		if u.Phase == api.UpgradeWentBack && !*cancel {
			return fmt.Errorf("the upgrade has gone back, and the old version goes on: %s", term.Safe(u.Failure))
		}
		return err
	}
}

// followUpgrade prints the steps of an upgrade until it has ended on all nodes, or has long ended in the cluster.
func (a *app) followUpgrade(c *api.Client, u api.Upgrade) (api.Upgrade, error) {
	const goesOn = "the upgrade goes on without this command: `aiondb-ha postgres upgrade` follows it"
	began, shown := time.Now(), map[string]bool{}
	for answered, active := began, began; ; {
		for _, step := range upgradeSteps(u) {
			if !shown[step] {
				shown[step] = true
				fmt.Fprintf(a.stderr, "%5.1f s  %s\n", time.Since(began).Seconds(), term.Safe(step))
			}
		}
		if !slices.Contains([]string{api.UpgradeDone, api.UpgradeRehearsed, api.UpgradeWentBack}, u.Phase) {
			active = time.Now()
		} else if len(unfinishedNodes(u)) == 0 || time.Since(active) > upgradePatience {
			return u, nil
		}
		select {
		case <-time.After(upgradePoll):
		case <-a.ctx.Done():
			return u, errors.New("interrupted; " + goesOn + ", and --cancel goes back before the point of no return")
		}
		switch now, err := c.Upgrade(a.ctx); {
		case err != nil && time.Since(answered) > upgradePatience:
			return u, errors.New(explain(err).Error() + "\n" + goesOn)
		case err != nil:
		case now.ID > u.ID:
			return u, errors.New("somebody has begun another upgrade: `aiondb-ha postgres upgrade` follows it")
		case now.ID == u.ID: // another node may lag
			u, answered = now, time.Now()
		}
	}
}

// upgradeSteps returns what an upgrade does in its present phase, and what its nodes have done in it.
func upgradeSteps(u api.Upgrade) (steps []string) {
	of := func(stage, text string) {
		for _, n := range u.Nodes {
			if n.Stage == stage {
				steps = append(steps, fmt.Sprintf("node %s %s", n.NodeID, text))
			}
		}
	}
	switch u.Phase {
	case api.UpgradeRehearsing:
		steps = append(steps, fmt.Sprintf("rehearsing the upgrade to version %d, while clients go on", u.Version))
		of(api.StageChecked, "has passed the rehearsal")
	case api.UpgradeConverting:
		steps = append(steps,
			fmt.Sprintf("clients wait: node %s has stopped, and converts its data; --cancel still goes back", u.Source))
		of(api.StageReady, "has the new version beside the old one")
	case api.UpgradeSwitched, api.UpgradeDone:
		steps = append(steps, "past the point of no return: a write quorum has the new version")
		if u.Phase == api.UpgradeDone {
			steps = append(steps, "clients go on")
		}
	case api.UpgradeWentBack:
		steps = append(steps, "going back to the old version")
	}
	for _, n := range u.Nodes {
		if n.Problem != "" {
			steps = append(steps, fmt.Sprintf("node %s: %s", n.NodeID, n.Problem))
		}
	}
	return steps
}

func unfinishedNodes(u api.Upgrade) (nodes []protocol.NodeID) {
	for _, n := range u.Nodes {
		if n.Stage != api.StageFinished {
			nodes = append(nodes, n.NodeID)
		}
	}
	return nodes
}

// describeUpgrade prints the result of an upgrade that has ended. A note that several nodes have appears once.
func describeUpgrade(w io.Writer, u api.Upgrade) {
	switch u.Phase {
	case api.UpgradeDone:
		fmt.Fprintf(w, "the cluster runs PostgreSQL %d. Left to do:\n", u.Version)
	case api.UpgradeRehearsed:
		fmt.Fprintf(w, "the rehearsal has passed, and nothing was changed. After an upgrade to PostgreSQL %d:\n", u.Version)
	default:
		fmt.Fprintf(w, "the cluster has not changed to PostgreSQL %d\n", u.Version)
		return
	}
	var notes []string
	of := map[string][]protocol.NodeID{}
	source := max(0, slices.IndexFunc(u.Nodes, func(n api.UpgradeNode) bool { return n.NodeID == u.Source }))
	for _, n := range slices.Concat(u.Nodes[source:], u.Nodes[:source]) { // its notes are about the whole database
		for _, note := range n.Notes {
			if of[note] = append(of[note], n.NodeID); len(of[note]) == 1 {
				notes = append(notes, note)
			}
		}
	}
	for _, note := range notes {
		fmt.Fprintf(w, "- %s (node %s)\n", term.Safe(note), protocol.ListNodes(of[note]))
	}
	if late := unfinishedNodes(u); len(late) > 0 {
		fmt.Fprintf(w, "- node %s has not finished, and goes on by itself when it runs: see `aiondb-ha postgres upgrade`\n",
			protocol.ListNodes(late))
	}
}
