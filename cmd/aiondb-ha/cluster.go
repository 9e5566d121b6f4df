package main

import (
	"cmp"
	"errors"
	"fmt"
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
			Use: "status", Short: "show the primary, its epoch, and any problems",
			Long: "The answer is the view of one node, which does not ask the others.",
		}, simple(runStatus)),
		a.remote(&cobra.Command{
			Use: "nodes", Short: "list the nodes with role, position, lag and round trip",
			Long: "The answer is the view of one node.",
		}, simple(runNodes)),
		a.remote(&cobra.Command{
			Use: "events", Short: "show what happened, step by step, and why",
			Long: "Every node has a journal of elections, promotions and rejections, with the time of each step. It begins\n" +
				"when the node starts. The command shows that of the node that answers, and with --json one object per\n" +
				"line.\n" +
				"\n" +
				"--failover collects the failovers from the journals of all nodes. If the time of one is missing, its new\n" +
				"primary does not answer, or was started again since.",
			Example: "aiondb-ha events --follow\naiondb-ha events --json | jq 'select(.event == \"ElectionWon\")'",
		}, setupEvents),
		a.remote(&cobra.Command{
			Use: "switchover", Short: "make another node primary, without losing writes",
			Long: "You can use any node. The command returns when the new primary has been promoted. If another node has a\n" +
				"higher priority, the cluster soon hands over to that one; `aiondb-ha node drain ID` prevents it.",
			Example: "aiondb-ha switchover --to 2",
		}, setupSwitchover),
		a.remote(&cobra.Command{
			Use: "pause", Short: "stop automatic failover, or keep one node from becoming primary",
			Long: "While failover is paused, no node takes over from the current primary. If the primary is lost,\n" +
				"there is none until it returns, until you resume, or until you permit a failover. Switchovers\n" +
				"still work. A primary without a quorum acknowledges nothing, paused or not.\n" +
				"\n" +
				"With --node, only that node is affected. If it is primary, it hands over.",
			Example: "aiondb-ha pause --reason 'new switch'\naiondb-ha pause --node 2",
		}, setupPause),
		a.remote(&cobra.Command{
			Use: "resume", Short: "revert pause",
		}, setupResume),
		a.remote(&cobra.Command{
			Use: "failover", Short: "let a node take over although failover is paused or data would be lost",
			Long: "Use this if the cluster reports that it has no primary because failover is paused, or because\n" +
				"every node is further behind than max_failover_lag. Writes that the node does not have are lost.\n" +
				"\n" +
				"The node must run. The permit covers what it lacks now, holds for the next promotion only, and lapses\n" +
				"after five minutes. It is refused beside a working primary: use switchover for that.",
			Example: "aiondb-ha failover --to 2 --reason 'node 1 burnt down'",
		}, setupFailover),
		a.groupLike("timing", "show or change the timeouts of the cluster: set, reset", func(use string) *cobra.Command {
			return a.remote(&cobra.Command{Use: use}, simple(runTiming))
		},
			a.remote(&cobra.Command{
				Use: "set TIMEOUT|PROFILE", Short: "change how long the leader may be silent before it is replaced",
				Long: "TIMEOUT is a duration such as 500ms. The other times follow from it. PROFILE is default, fast or\n" +
					"calm.\n" +
					"\n" +
					"All nodes adopt the change while they run, one after the other. The primary hands over once. The\n" +
					"settings of the nodes count only when a cluster begins.\n" +
					"\n" +
					"A timeout that the round trips between the voters, or missing voters, rule out is refused.",
				Example: "aiondb-ha timing set 500ms --reason 'a busy machine'\naiondb-ha timing set fast",
			}, setupTimingSet),
			a.remote(&cobra.Command{
				Use: "reset [TIMEOUT|PROFILE]", Short: "leave a timing with which the cluster finds no primary",
				Long: "The command needs no quorum. All nodes that answer use the timing at once, by default the profile\n" +
					"calm, and commit it after the next election. Writes wait for that election: while there is a\n" +
					"primary, use `aiondb-ha timing set`.",
				Example: "aiondb-ha timing reset\naiondb-ha timing reset 2s --reason 'a slow link'",
			}, setupTimingReset),
		),
		a.group("node", "add, drain, remove and replace nodes",
			a.remote(&cobra.Command{
				Use: "add [ID] ADDRESS", Short: "add a node to the cluster",
				Long: "Start the new node with --join and an empty directory first. ADDRESS is that of its HA port. The\n" +
					"node gets its vote when its log and its database have caught up. Until then, `aiondb-ha status`\n" +
					"shows what it waits for. With --replica it never gets a vote and never becomes primary.\n\n" +
					"With ID (deprecated), it only registers the ADDRESS of a database that can be given shards.",
				Example: "aiondb-ha serve --node-id 4 --join 10.0.0.1:7600,10.0.0.2:7600 --advertise-addr 10.0.0.4:7600 \\\n" +
					"    --auth-token-file secret --data-dir /var/lib/aiondb\n" +
					"aiondb-ha node add 10.0.0.4:7600",
			}, setupNodeAdd),
			a.remote(&cobra.Command{
				Use: "drain ID", Short: "hand over from a node, and keep it from becoming primary",
				Long: "The command returns when another node is primary. The drained node still votes, and its database\n" +
					"follows the primary. `aiondb-ha resume --node ID` reverts this.",
				Example: "aiondb-ha node drain 2",
			}, simple(runNodeDrain)),
			a.remote(&cobra.Command{
				Use: "remove ID", Short: "remove a node from the cluster for good",
				Long: "A primary hands over first. The command returns when the node has no vote. Then stop the node. Its\n" +
					"ID is never used again. A removal after which no quorum would answer is refused. One after which\n" +
					"the loss of one more node would stop all writes needs --yes. So does one that drops shards.",
				Example: "aiondb-ha node remove 3",
			}, setupNodeRemove),
			a.remote(discardCommand(), simple(runNodeDiscard)),
			a.remote(&cobra.Command{
				Use: "replace ID", Short: "make a node that has lost its state directory a voter again",
				Long: "Start the node with an empty directory first. It does not take part in the cluster until this command. " +
					"Then the lost directory loses its vote, and the new one gets it when it has caught up; " +
					"`aiondb-ha nodes` shows who has a vote. A majority of the voters must still have their directories.",
				Example: "aiondb-ha node replace 2",
			}, setupNodeReplace),
		),
	}
}

func runStatus(a *app, in *input) error {
	c, err := a.client(in)
	if err != nil {
		return err
	}
	s, err := c.Status(a.ctx)
	if err != nil {
		return err
	}
	if in.json {
		return a.object(s)
	}
	return statusTable(s, a.style()).Write(a.stdout, a.style())
}

func statusTable(s api.Status, style term.Style) *term.Table {
	tab := term.NewTable()
	row := func(name, format string, args ...any) { tab.Row(style.Dim(name), fmt.Sprintf(format, args...)) }
	role := s.Role.String()
	if s.Role == protocol.RolePrimary {
		role = style.Green(role)
	}
	row("node", "%s, %s, up %s, version %s", s.NodeID, role, millis(s.UptimeMS), term.Safe(s.Version))
	switch {
	case s.Primary == protocol.NoNode:
		row("primary", "%s", style.Red("none"))
	case s.PrimaryAddress == "":
		row("primary", "node %s, epoch %d", s.Primary, s.Epoch)
	default:
		row("primary", "node %s at %s, epoch %d", s.Primary, term.Safe(s.PrimaryAddress), s.Epoch)
	}
	leader := "none"
	if s.Leader != protocol.NoNode {
		leader = "node " + s.Leader.String()
	}
	contact := ""
	if s.Leader != s.NodeID && s.LastContactMS >= 0 {
		contact = ", last contact " + millis(s.LastContactMS) + " ago"
	}
	row("leader", "%s, term %d%s", leader, s.Term, contact)
	quorum := fmt.Sprintf("%d of %d voters reachable, %d needed", s.Quorum.Reachable, s.Quorum.Voters, s.Quorum.Needed)
	if s.Quorum.Voters == 0 { // of a new node
		quorum = "no voters are known yet"
	} else if s.Quorum.Reachable < s.Quorum.Needed {
		quorum = style.Red(quorum)
	}
	row("quorum", "%s", quorum)
	if s.Database != "" {
		row("database", "%s", term.Safe(s.Database))
	}
	row("position", "timeline %d, LSN %d", s.Position.Timeline, s.Position.LSN)
	row("state", "%s, floor %d, applied to index %d", term.Safe(s.State), s.Floor, s.AppliedIndex)
	row("disk", "%s MB in the state directory, limit %s MB", megabytes(s.Disk.UsedBytes), megabytes(s.Disk.LimitBytes))
	row("timing", "%s", describeTiming(s.Timing))
	if p := s.Rules.Pause; p != nil {
		row("paused", "%s", style.Yellow(since(*p)))
	}
	for _, m := range s.Rules.Maintenance {
		row("maintenance", "node %s, %s", m.NodeID, since(m.Mark))
	}
	if p := s.Rules.Permit; p != nil && p.After == s.Epoch && s.Primary == protocol.NoNode {
		row("permitted", "node %s, %s", p.NodeID, since(p.Mark))
	}
	if s.Aside != "" {
		row("aside", "%s", style.Yellow(term.Safe(s.Aside)))
	}
	if len(s.Versions) > 1 {
		row("versions", "%s", style.Yellow(term.Safe(strings.Join(s.Versions, ", "))+": complete the upgrade"))
	}
	switch {
	case s.RestartRisk == "":
		row("restart", "it is safe to restart one node")
	case s.RestartRiskOf != protocol.NoNode:
		row("restart", "%s", style.Yellow(fmt.Sprintf("do not restart node %s, the primary: %s", s.RestartRiskOf,
			term.Safe(s.RestartRisk))))
	default:
		row("restart", "%s", style.Yellow("restart no node now: "+term.Safe(s.RestartRisk)))
	}
	for _, w := range s.Warnings {
		row("warning", "%s", style.Yellow(term.Safe(w)))
	}
	if s.Blocked != "" {
		row("blocked", "%s", style.Yellow(term.Safe(s.Blocked)))
	}
	if s.Halted != "" {
		row("halted", "%s", style.Red(term.Safe(s.Halted)))
	}
	return tab
}

// since describes when and why a rule was set.
func since(m api.Mark) string {
	text := "since " + m.At.Local().Format(time.DateTime)
	if m.By != "" {
		text += " by " + term.Safe(m.By)
	}
	if m.Reason != "" {
		text += ": " + term.Safe(m.Reason)
	}
	return text
}

func runNodes(a *app, in *input) error {
	c, err := a.client(in)
	if err != nil {
		return err
	}
	nodes, err := c.Nodes(a.ctx)
	if err != nil {
		return err
	}
	if in.json {
		return a.object(api.Nodes{Nodes: nodes})
	}
	style := a.style()
	tab := term.NewTable("NODE", "ROLE", "EPOCH", "LSN", "LAG", "RTT", "SEEN", "DATABASE", "API", "").Right(2, 3, 4, 5)
	for _, n := range nodes {
		role, seen, lag, rtt, notes := n.Role.String(), "never", "?", "-", []string{}
		switch {
		case !n.Alive:
			role = style.Red("down")
		case n.Condition != nil && !n.Condition.Serving:
			role, notes = style.Red(role), append(notes, "does not serve: "+term.Safe(n.Condition.Fault))
		case n.Primary:
			role = style.Green(role)
		case n.Witness:
			role = "witness"
		}
		if n.LastSeenMS >= 0 {
			seen = "now"
			if n.LastSeenMS >= 1000 {
				seen = millis(n.LastSeenMS) + " ago"
			}
		}
		if n.Lag != nil {
			lag = count(*n.Lag)
		}
		if n.RTTUS > 0 {
			rtt = micros(n.RTTUS)
		}
		if n.Leader {
			notes = append(notes, "leader")
		}
		if n.Maintenance {
			notes = append(notes, "maintenance")
		}
		if !n.Voter {
			notes = append(notes, "not a voter")
		}
		if n.Priority > 0 {
			notes = append(notes, fmt.Sprintf("priority %d", n.Priority))
		}
		tab.Row(n.NodeID.String(), role, count(n.Epoch), count(n.LSN), lag, rtt, seen,
			term.Safe(n.DatabaseAddress), term.Safe(n.APIAddress), style.Dim(strings.Join(notes, ", ")))
	}
	return tab.Write(a.stdout, style)
}

func setupSwitchover(fs *pflag.FlagSet) runner {
	to := fs.Uint64("to", 0, "`ID` of the new primary (default: the best replica)")
	return func(a *app, in *input) error { return runSwitchover(a, in, protocol.NodeID(*to)) }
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
	start := time.Now()
	after, err := c.Switchover(a.ctx, to)
	if err != nil {
		return err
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
		sentence := "automatic failover is paused"
		if *node != 0 {
			sentence = fmt.Sprintf("node %d will not become primary", *node)
		}
		return a.rule(in, sentence,
			func(c *api.Client) (api.Rules, error) { return c.Pause(a.ctx, protocol.NodeID(*node), *reason) })
	}
}

func setupResume(fs *pflag.FlagSet) runner {
	node := fs.Uint64("node", 0, "`ID` of the node that may be primary again (default: the whole cluster)")
	return func(a *app, in *input) error {
		sentence := "automatic failover is active again"
		if *node != 0 {
			sentence = fmt.Sprintf("node %d may be primary again", *node)
		}
		var rules api.Rules
		err := a.rule(in, sentence, func(c *api.Client) (_ api.Rules, err error) {
			rules, err = c.Resume(a.ctx, protocol.NodeID(*node))
			return rules, err
		})
		if err != nil || in.json || *node != 0 {
			return err
		}
		for _, m := range rules.Maintenance {
			if _, err := fmt.Fprintf(a.stdout, "node %s stays in maintenance: `aiondb-ha resume --node %s` ends that\n",
				m.NodeID, m.NodeID); err != nil {
				return err
			}
		}
		return nil
	}
}

func setupFailover(fs *pflag.FlagSet) runner {
	to := fs.Uint64("to", 0, "`ID` of the node that may take over")
	reason := fs.String("reason", "", "reason as `TEXT`, for the records")
	return func(a *app, in *input) error {
		if *to == 0 {
			return misused("--to is missing: name the node that may take over")
		}
		sentence := fmt.Sprintf("node %d may take over: see aiondb-ha status and aiondb-ha events", *to)
		return a.rule(in, sentence,
			func(c *api.Client) (api.Rules, error) {
				rules, err := c.PermitFailover(a.ctx, protocol.NodeID(*to), *reason)
				announceLoss(a, in, rules.Permit)
				return rules, err
			})
	}
}

// rule changes the rules for failover and prints the result.
func (a *app) rule(in *input, sentence string, change func(*api.Client) (api.Rules, error)) error {
	c, err := a.client(in)
	if err != nil {
		return err
	}
	rules, err := change(c)
	if err != nil {
		return err
	}
	if in.json {
		return a.object(rules)
	}
	_, err = fmt.Fprintln(a.stdout, sentence)
	return err
}

func setupNodeAdd(fs *pflag.FlagSet) runner {
	replica := fs.Bool("replica", false, "the node never gets a vote")
	yes := riskFlag(fs)
	return func(a *app, in *input) error {
		if len(in.args) == 2 && (*replica || *yes) {
			return misused("--replica and --yes go with ADDRESS alone: omit the ID")
		}
		if len(in.args) == 2 {
			return runNodeRegister(a, in)
		}
		c, err := a.client(in)
		if err != nil {
			return err
		}
		m, err := c.AddMember(a.ctx, api.AddMember{Address: in.args[0], Replica: *replica, AcceptRisk: *yes,
			Reason: "`aiondb-ha node add`"})
		if err != nil {
			return err
		}
		if in.json {
			return a.object(m)
		}
		next := "gets its vote when it has caught up: `aiondb-ha status` shows what it waits for"
		if *replica {
			next = "follows the primary, and gets no vote"
		}
		_, err = fmt.Fprintf(a.stdout, "node %s %s\n", m.NodeID, next)
		return err
	}
}

func riskFlag(fs *pflag.FlagSet) *bool {
	return fs.Bool("yes", false, "accept that the loss of one more node would stop all writes")
}

func runNodeDrain(a *app, in *input) error {
	id, err := protocol.ParseNodeID(in.args[0])
	if err != nil {
		return misused("%v", err)
	}
	c, err := a.client(in)
	if err != nil {
		return err
	}
	if _, err := c.Pause(a.ctx, id, "`aiondb-ha node drain`"); err != nil {
		return err
	}
	limit := time.Now().Add(cmp.Or(time.Duration(in.timeout), switchoverTimeout))
	for {
		s, err := c.Status(a.ctx)
		switch {
		case err == nil && s.Primary != id && s.Primary != protocol.NoNode:
			if in.json {
				return a.object(api.MemberChanged{NodeID: id})
			}
			_, err = fmt.Fprintf(a.stdout, "node %s is drained; the primary is node %s\n", id, s.Primary)
			return err
		case time.Now().After(limit) && err != nil:
			return err
		case time.Now().After(limit):
			return fmt.Errorf("node %s must not become primary any more, but no other node has taken over yet: "+
				"see `aiondb-ha status`", id)
		}
		select {
		case <-time.After(switchoverPoll):
		case <-a.ctx.Done():
			return a.ctx.Err()
		}
	}
}

func setupNodeRemove(fs *pflag.FlagSet) runner {
	yes := riskFlag(fs)
	return func(a *app, in *input) error {
		id, err := protocol.ParseNodeID(in.args[0])
		if err != nil {
			return misused("%v", err)
		}
		c, shards, err := a.withQuorum(in, cmp.Or(time.Duration(in.timeout), switchoverTimeout))
		if err != nil {
			return err
		}
		for _, s := range shards {
			if s.NodeID == id && *yes {
				fmt.Fprintf(a.stderr, "the removal drops the assignment of shard %d of table %d\n", s.ShardID, s.TableID)
			}
		}
		if err := c.RemoveMember(a.ctx, api.RemoveMember{Node: id, AcceptRisk: *yes,
			Reason: "`aiondb-ha node remove`"}); err != nil {
			return err
		}
		if in.json {
			return a.object(api.MemberChanged{NodeID: id})
		}
		_, err = fmt.Fprintf(a.stdout, "node %s is removed: stop it\n", id)
		return err
	}
}

func setupNodeReplace(fs *pflag.FlagSet) runner {
	yes := riskFlag(fs)
	return func(a *app, in *input) error { return runNodeReplace(a, in, *yes) }
}

func runNodeReplace(a *app, in *input, yes bool) error {
	id, err := protocol.ParseNodeID(in.args[0])
	if err != nil {
		return misused("%v", err)
	}
	c, err := a.client(in)
	if err != nil {
		return err
	}
	err = c.ReplaceMember(a.ctx, api.Replace{Node: id, AcceptRisk: yes, Reason: "`aiondb-ha node replace`"})
	if err != nil {
		return err
	}
	if in.json {
		return a.object(map[string]protocol.NodeID{"replaced": id})
	}
	_, err = fmt.Fprintf(a.stdout, "node %s gets its vote back when it has caught up\n", id)
	return err
}

// write changes replicated state and prints the result.
func (a *app) write(in *input, sentence string, change func(*api.Client) (api.Result, error)) error {
	c, err := a.client(in)
	if err != nil {
		return err
	}
	result, err := change(c)
	if err != nil {
		return err
	}
	if in.json {
		return a.object(result)
	}
	note := "index " + count(result.Index)
	if !result.Changed {
		note += ", no change"
	}
	if n := len(result.Removed); n > 0 {
		note += fmt.Sprintf(", shard assignments removed: %d", n)
	}
	_, err = fmt.Fprintf(a.stdout, "%s (%s)\n", sentence, note)
	return err
}
