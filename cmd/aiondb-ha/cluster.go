package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// switchoverTimeout is how long a switchover may take without --timeout.
	switchoverTimeout = 20 * time.Second
	// switchoverPoll is how often the outcome is checked.
	switchoverPoll = 50 * time.Millisecond
)

func (a *app) clusterCommands() []*cobra.Command {
	return []*cobra.Command{
		a.remote(&cobra.Command{
			Use: "status", Short: "show how the cluster is, and what to do next",
			Long: "The verdict and the findings cover all nodes that answer. The other lines and --json are the view of one.\n" +
				"Without --check, the exit status is 0 whenever that node answers.",
		}, setupStatus),
		a.remote(&cobra.Command{
			Use: "nodes", Short: "list the nodes with role, position, lag and round trip",
			Long: "The answer is the view of one node.",
		}, simple(runNodes)),
		a.remote(&cobra.Command{
			Use: "events", Short: "show what happened, step by step, and why",
			Long: "Every node has an event log of elections, promotions and rejections, with their times. It begins\n" +
				"when the node starts. The command shows that of the node that answers, and with --json one object per\n" +
				"line.\n" +
				"\n" +
				"--failover collects the failovers from the event logs of all nodes. If the time of one is missing, its new\n" +
				"primary does not answer, or was started again since.",
			Example: "aiondb-ha events --follow\naiondb-ha events --json | jq 'select(.event == \"ElectionWon\")'",
		}, setupEvents),
		a.remote(&cobra.Command{
			Use: "switchover", Short: "make another node primary, without losing writes",
			Long: "You can use any node. The command returns when the new primary has been promoted. If another node has a\n" +
				"higher priority, the cluster soon hands over to that one; `aiondb-ha node drain ID` prevents it.\n" +
				"\n" +
				"While no target is ready to serve, the primary stays and the command waits, for most of --timeout.\n" +
				"The same holds while the database prepares, for example with a checkpoint. The command fails at once\n" +
				"if the database of every target is down or restarting." + endsSessions,
			Example: "aiondb-ha switchover --to 2",
		}, withDryRun(setupSwitchover)),
		a.remote(&cobra.Command{
			Use: "pause", Short: "stop automatic failover, or keep one node from becoming primary",
			Long: "While failover is paused, no node takes over from the current primary. If the primary is lost,\n" +
				"there is none until it returns, until you resume, or until you force a failover. Switchovers\n" +
				"still work. A primary without a quorum acknowledges nothing, paused or not.\n" +
				"A node still restarts its database. To work on a stopped database, stop the node.\n" +
				"\n" +
				"With --node, only that node is affected. If it is primary, it hands over, which ends its sessions.",
			Example: "aiondb-ha pause --reason 'new switch'\naiondb-ha pause --node 2",
		}, withDryRun(setupPause)),
		a.remote(&cobra.Command{
			Use: "resume", Short: "revert pause",
		}, withDryRun(setupResume)),
		a.remote(&cobra.Command{
			Use: "failover", Short: "force a failover, although failover is paused or data would be lost",
			Long: "Use this if the cluster reports that it has no primary because failover is paused, or because\n" +
				"every node is further behind than max_failover_lag. Writes that the node does not have are lost.\n" +
				"\n" +
				"The node must be running. You accept losing only the writes that it is missing now. The request\n" +
				"applies to the next promotion and expires after five minutes. The command fails while there is a\n" +
				"working primary: use switchover instead.",
			Example: "aiondb-ha failover --to 2 --reason 'node 1 burnt down'",
		}, withDryRun(setupFailover)),
		a.groupLike("timing", "show or change the cluster's timeouts: auto, set, reset", func(use string) *cobra.Command {
			return a.remote(&cobra.Command{Use: use}, simple(runTiming))
		},
			a.remote(&cobra.Command{
				Use: "auto", Short: "let the cluster choose its timeouts",
				Long: "The cluster chooses by its round trips, its disks and the delays of its heartbeats. That is the\n" +
					"default, unless a setting, a command or an earlier release has pinned the timeouts.\n" +
					"\n" +
					"The first choice takes effect at once, also if it is shorter. If it differs, the primary hands over\n" +
					"once. The command also works while no primary lasts.",
				Example: "aiondb-ha timing auto",
			}, withDryRun(setupTimingAuto)),
			a.remote(&cobra.Command{
				Use: "set TIMEOUT|PROFILE", Short: "pin how long the leader may be silent before it is replaced",
				Long: "TIMEOUT is a duration such as 500ms. The other times follow from it. PROFILE is default, fast or\n" +
					"calm.\n" +
					"\n" +
					"All nodes adopt the change while they run, one after the other. The primary hands over once. The\n" +
					"settings of the nodes count only when a cluster begins. `aiondb-ha timing auto` ends the pin.\n" +
					"\n" +
					"A timeout that the round trips between the voters, or missing voters, rule out is refused." + endsSessions,
				Example: "aiondb-ha timing set 500ms --reason 'a busy machine'\naiondb-ha timing set fast",
			}, withDryRun(setupTimingSet)),
			a.remote(&cobra.Command{
				Use: "reset [TIMEOUT|PROFILE]", Short: "leave a timing with which the cluster finds no primary",
				Long: "The command needs no quorum. All nodes that answer use the timing at once, by default the profile\n" +
					"calm, and commit it after the next election. Writes wait for that election. Beside a working\n" +
					"primary, the command does what `aiondb-ha timing set` does. Both pin the timing.",
				Example: "aiondb-ha timing reset\naiondb-ha timing reset 2s --reason 'a slow link'",
			}, withDryRun(setupTimingReset)),
		),
		a.memberCommand(),
		a.moveCommand(),
	}
}

func setupSwitchover(fs *pflag.FlagSet) runner {
	to := fs.Uint64("to", 0, "`ID` of the new primary (default: the best replica)")
	return func(a *app, in *input) error { return runSwitchover(a, in, protocol.NodeID(*to)) }
}

// awaitedNodes returns the possible targets of a switchover if none of them is ready.
func awaitedNodes(nodes []api.NodeInfo, to protocol.NodeID) (awaited []api.NodeInfo) {
	for _, n := range nodes {
		switch {
		case to != protocol.NoNode && n.NodeID != to, !n.Alive, !n.Voter, n.Primary, n.Witness, n.Maintenance:
		case n.NotReady == "":
			return nil
		default:
			awaited = append(awaited, n)
		}
	}
	return awaited
}

// runSwitchover requests the switchover and waits until the node that received the
// request knows the new primary.
func runSwitchover(a *app, in *input, to protocol.NodeID) error {
	limit := cmp.Or(time.Duration(in.timeout), switchoverTimeout)
	c, _, err := a.withQuorum(in, limit)
	if err != nil {
		return err
	}
	before, err := c.Status(a.ctx)
	if err != nil {
		return err
	}
	if nodes, err := c.Nodes(a.ctx); err == nil { // otherwise the switchover reports the cause
		for _, n := range awaitedNodes(nodes, to) {
			fmt.Fprintf(a.stderr, "waiting for node %s, which is not ready: %s\n", n.NodeID, term.Safe(n.NotReady))
		}
	}
	a.noteSessions(before, "the switchover")
	start, stop := time.Now(), a.showHandover(c)
	after, err := c.Switchover(a.ctx, to)
	if stop(); err != nil {
		return err
	}
	if a.dryRun() {
		return a.would(in, "make node %s primary instead of node %s", after.Primary, before.Primary)
	}
	tick := time.NewTicker(switchoverPoll)
	defer tick.Stop()
	for {
		done := after.Primary != protocol.NoNode &&
			(after.Primary == to || to == protocol.NoNode && after.Epoch > before.Epoch)
		switch {
		case done && in.json:
			return a.object(after)
		case done:
			took := millis(time.Since(start).Milliseconds())
			fmt.Fprintf(a.stdout, "node %s is primary, epoch %d (%s)\n", after.Primary, after.Epoch, took)
			if nodes, err := c.Nodes(a.ctx); err == nil && after.Rules.Pause == nil {
				a.notePriority(nodes, after.Primary)
			}
			return nil
		case time.Since(start) > limit:
			return fmt.Errorf("the old primary has handed over, but after %s no node is primary:"+
				" see aiondb-ha status and aiondb-ha events", limit)
		}
		select {
		case <-tick.C:
		case <-a.ctx.Done():
			return errors.New("interrupted: the switchover continues, see aiondb-ha status")
		}
		if after, err = c.Status(a.ctx); err != nil {
			after = api.Status{}
		}
	}
}

// notePriority names the node to which the primary will hand over because of its priority, if there is one.
func (a *app) notePriority(nodes []api.NodeInfo, primary protocol.NodeID) {
	highest := 0
	for _, n := range nodes {
		if n.NodeID == primary {
			highest = n.Priority
		}
	}
	next := protocol.NoNode
	for _, n := range nodes {
		if n.Priority > highest && n.Alive && n.Voter && !n.Witness && !n.Maintenance {
			next, highest = n.NodeID, n.Priority
		}
	}
	if next != protocol.NoNode {
		fmt.Fprintf(a.stdout, "node %s has a higher priority, and will soon be primary instead: "+
			"`aiondb-ha node drain %s` prevents that\n", next, next)
	}
}

func setupPause(fs *pflag.FlagSet) runner {
	node := fs.Uint64("node", 0, "`ID` of the only node to affect (default: the whole cluster)")
	reason := fs.String("reason", "", "reason as `TEXT`, for the records")
	return func(a *app, in *input) error {
		would, sentence := "pause automatic failover", "automatic failover is paused"
		if *node != 0 {
			would = fmt.Sprintf("keep node %d from being primary", *node)
			sentence = fmt.Sprintf("node %d will not become primary", *node)
		}
		return change(a, in,
			func(c *api.Client) (api.Rules, error) {
				rules, err := a.pauseNode(c, protocol.NodeID(*node), *reason)
				if s, unknown := c.Status(a.ctx); err == nil && unknown == nil && s.Database != "" && !in.json {
					fmt.Fprintln(a.stderr, "a node still restarts its database: to work on a stopped database, stop the node")
				}
				return rules, err
			},
			always[api.Rules](would), always[api.Rules](sentence))
	}
}

// pauseNode pauses failover, or begins the maintenance of a node.
func (a *app) pauseNode(c *api.Client, id protocol.NodeID, reason string) (api.Rules, error) {
	if id != protocol.NoNode {
		if s, err := c.Status(a.ctx); err == nil && s.Primary == id { // after an error, the pause reports the cause
			a.noteSessions(s, "the handover")
		}
	}
	return c.Pause(a.ctx, id, reason)
}

func setupResume(fs *pflag.FlagSet) runner {
	node := fs.Uint64("node", 0, "`ID` of the node that may be primary again (default: the whole cluster)")
	return func(a *app, in *input) error {
		resume := func(c *api.Client) (api.Rules, error) { return c.Resume(a.ctx, protocol.NodeID(*node)) }
		would := "resume automatic failover"
		if *node != 0 {
			would = fmt.Sprintf("let node %d be primary again", *node)
		}
		return change(a, in, resume, always[api.Rules](would), func(rules api.Rules) string {
			if *node != 0 {
				return fmt.Sprintf("node %d may be primary again", *node)
			}
			lines := []string{"automatic failover is active again"}
			for _, m := range rules.Maintenance {
				lines = append(lines, fmt.Sprintf("node %s stays in maintenance: `aiondb-ha resume --node %s` ends that",
					m.NodeID, m.NodeID))
			}
			return strings.Join(lines, "\n")
		})
	}
}

func setupFailover(fs *pflag.FlagSet) runner {
	to := fs.Uint64("to", 0, "`ID` of the node that may take over")
	reason := fs.String("reason", "", "reason as `TEXT`, for the records")
	yes := fs.Bool("yes", false, "accept that an empty node takes over, which loses all data")
	return func(a *app, in *input) error {
		if *to == 0 {
			return misused("--to is missing: name the node that may take over")
		}
		var empty bool
		after := func(p *api.Permit) string { return notation(a.engineOf(in)).position(&p.Position) }
		return change(a, in, func(c *api.Client) (api.Rules, error) {
			var err error
			if empty, err = a.losesAllData(c, protocol.NodeID(*to)); err != nil {
				return api.Rules{}, err
			}
			if empty && !*yes {
				return api.Rules{}, fmt.Errorf("node %d reports an empty database, so all data of the cluster would be "+
					"lost: start a node that has the data, or repeat the command with --yes. If the node keeps other data, "+
					"`aiondb-ha status` says how to go on with that", *to)
			}
			return c.PermitFailover(a.ctx, protocol.NodeID(*to), *reason)
		}, func(rules api.Rules) string {
			if empty {
				return fmt.Sprintf("let node %d take over, and lose all data of the cluster", *to)
			}
			return fmt.Sprintf("let node %d take over, and give up the writes after %s", *to, after(rules.Permit))
		}, func(rules api.Rules) (loss string) {
			if empty {
				loss = fmt.Sprintf("node %d is empty: all data of the cluster will be lost\n", *to)
			} else if p := rules.Permit; p != nil && !p.Expires.IsZero() { // an older node does not report the position
				loss = fmt.Sprintf("acknowledged writes after %s may be lost\n", after(p))
			}
			return fmt.Sprintf("%snode %d may take over: see aiondb-ha status and aiondb-ha events", loss, *to)
		})
	}
}

// losesAllData reports whether a node has an empty database, although the cluster has had data. The node itself
// refuses a permit beside a primary, and one for a node that does not answer.
func (a *app) losesAllData(c *api.Client, id protocol.NodeID) (bool, error) {
	s, err := c.Status(a.ctx)
	if err != nil || s.Primary != protocol.NoNode {
		return false, err
	}
	nodes, err := c.Nodes(a.ctx)
	hadData := s.DatabaseID != "" || slices.ContainsFunc(nodes, func(n api.NodeInfo) bool { return n.LSN > 0 })
	return hadData && slices.ContainsFunc(nodes, func(n api.NodeInfo) bool {
		return n.NodeID == id && n.Alive && !n.Witness && n.LSN == 0
	}), err
}
