package main

import (
	"cmp"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

func (a *app) memberCommand() *cobra.Command {
	return a.group("node", "add, drain, remove and replace nodes",
		a.remote(&cobra.Command{
			Use: "add [ID] ADDRESS", Short: "add a node to the cluster",
			Long: "Start the new node with --join and an empty directory first. ADDRESS is that of its HA port. The\n" +
				"node gets its vote when its log and its database have caught up. Until then, `aiondb-ha status`\n" +
				"shows what it waits for. With --replica it gets no vote, and does not become primary.\n\n" +
				"For a node that is a member already, the command gives it a vote, or with --replica takes its vote." +
				endsSessions + "\n\n" +
				"With ID (deprecated), it only registers the ADDRESS of a database that can be given shards.",
			Example: "aiondb-ha serve --node-id 4 --join 10.0.0.1:7600,10.0.0.2:7600 --advertise-addr 10.0.0.4:7600 \\\n" +
				"    --auth-token-file secret --data-dir /var/lib/aiondb-ha\n" +
				"aiondb-ha node add 10.0.0.4:7600",
		}, withDryRun(setupNodeAdd)),
		a.remote(&cobra.Command{
			Use: "drain ID", Short: "hand over from a node, and keep it from becoming primary",
			Long: "The command returns when another node is primary. The drained node still votes, and its database\n" +
				"follows the primary. `aiondb-ha resume --node ID` reverts this." + endsSessions,
			Example: "aiondb-ha node drain 2",
		}, withDryRun(simple(withNodeID(runNodeDrain)))),
		a.remote(&cobra.Command{
			Use: "remove ID", Short: "remove a node from the cluster for good",
			Long: "A primary hands over first. The command returns when the node has no vote. Then stop the node. Its\n" +
				"ID is never used again. A removal after which no quorum would answer is refused. One after which\n" +
				"the loss of one more node would stop all writes needs --yes. So does one that drops shards." +
				endsSessions,
			Example: "aiondb-ha node remove 3",
		}, withDryRun(setupNodeRemove)),
		a.remote(&cobra.Command{
			Use: "discard ID", Short: "let a node give up data that is not the cluster's",
			Long: "A node keeps another database, a fork, or writes that a recovery has left out, and follows no primary.\n" +
				"aiondb-ha status says so. After this command the node sets that data aside, and copies the primary's.\n" +
				"After a recovery, PostgreSQL keeps a copy and is rewound instead.\n" +
				"The command is refused for any other node, and for the last copy of a write.",
			Example: "aiondb-ha node discard 2",
		}, withDryRun(setupNodeDiscard)),
		a.remote(&cobra.Command{
			Use: "replace ID", Short: "make a node that has lost its state directory a voter again",
			Long: "Start the node with an empty directory first. It does not take part in the cluster until this command. " +
				"Then the lost directory loses its vote, and the new one gets it when it has caught up; " +
				"`aiondb-ha nodes` shows who has a vote. A majority of the voters must still have their directories. " +
				"While there is no primary, the command needs --yes: a replacement voids the old directory, " +
				"which may be needed to elect a primary. A node that was lost in a recovery gets its vote only from " +
				"`aiondb-ha move`." +
				endsSessions,
			Example: "aiondb-ha node replace 2",
		}, withDryRun(setupNodeReplace)),
	)
}

func setupNodeAdd(fs *pflag.FlagSet) runner {
	replica := fs.Bool("replica", false, "add the node as a non-voter, or make a voter one")
	yes := riskFlag(fs)
	return func(a *app, in *input) error {
		if len(in.args) == 2 && (*replica || *yes) {
			return misused("--replica and --yes go with ADDRESS alone: omit the ID")
		}
		if len(in.args) == 2 {
			return runNodeRegister(a, in)
		}
		as, next := "a voter", "gets its vote when it has caught up: `aiondb-ha status` shows what it waits for"
		if *replica {
			as = "a member without a vote"
			next = "follows the primary, and gets no vote; if it has one, `aiondb-ha status` shows how it gives that up"
		}
		add := api.AddMember{Address: in.args[0], Replica: *replica, AcceptRisk: *yes, Reason: "`aiondb-ha node add`"}
		return change(a, in, func(c *api.Client) (api.MemberChanged, error) {
			if !*replica {
				a.askAndNoteSessions(c, "a new voter")
			}
			return c.AddMember(a.ctx, add)
		}, func(m api.MemberChanged) string { return fmt.Sprintf("make node %s %s", m.NodeID, as) },
			func(m api.MemberChanged) string { return fmt.Sprintf("node %s %s", m.NodeID, next) })
	}
}

func riskFlag(fs *pflag.FlagSet) *bool {
	return fs.Bool("yes", false, "accept that the loss of one more node would stop all writes")
}

// withNodeID parses the first argument for run.
func withNodeID(run func(*app, *input, protocol.NodeID) error) runner {
	return func(a *app, in *input) error {
		id, err := protocol.ParseNodeID(in.args[0])
		if err != nil {
			return misused("%v", err)
		}
		return run(a, in, id)
	}
}

func runNodeDrain(a *app, in *input, id protocol.NodeID) error {
	c, err := a.client(in)
	if err != nil {
		return err
	}
	if _, err := a.pauseNode(c, id, "`aiondb-ha node drain`"); err != nil {
		return err
	}
	if a.dryRun() {
		return a.rehearseDrain(in, id)
	}
	stop := a.showHandover(c)
	defer stop()
	limit := time.Now().Add(cmp.Or(time.Duration(in.timeout), switchoverTimeout))
	for {
		s, err := c.Status(a.ctx)
		switch {
		case err == nil && s.Primary != id && s.Primary != protocol.NoNode:
			stop()
			return a.result(in, api.MemberChanged{NodeID: id}, "node %s is drained; the primary is node %s", id, s.Primary)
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

// rehearseDrain finds the node that would be primary after a drain.
func (a *app) rehearseDrain(in *input, id protocol.NodeID) error {
	c, err := a.clientWith(in, cmp.Or(time.Duration(in.timeout), switchoverTimeout))
	if err != nil {
		return err
	}
	s, err := c.Status(a.ctx)
	if err == nil && (s.Primary == id || s.Primary == protocol.NoNode) {
		s, err = c.Switchover(a.ctx, protocol.NoNode)
	}
	if err != nil {
		return err
	}
	return a.would(in, "drain node %s, with node %s as primary", id, s.Primary)
}

func setupNodeRemove(fs *pflag.FlagSet) runner {
	yes := riskFlag(fs)
	return withNodeID(func(a *app, in *input, id protocol.NodeID) error {
		c, shards, err := a.withQuorum(in, cmp.Or(time.Duration(in.timeout), switchoverTimeout))
		if err != nil {
			return err
		}
		for _, s := range shards {
			if s.NodeID == id && *yes {
				fmt.Fprintf(a.stderr, "the removal drops the assignment of shard %d of table %d\n", s.ShardID, s.TableID)
			}
		}
		a.askAndNoteSessions(c, "the removal of a voter")
		stop := a.showHandover(c)
		err = c.RemoveMember(a.ctx, api.RemoveMember{Node: id, AcceptRisk: *yes, Reason: "`aiondb-ha node remove`"})
		if stop(); err != nil {
			return err
		}
		if a.dryRun() {
			return a.would(in, "remove node %s for good", id)
		}
		return a.result(in, api.MemberChanged{NodeID: id}, "node %s is removed: stop it", id)
	})
}

func setupNodeReplace(fs *pflag.FlagSet) runner {
	yes := riskFlag(fs)
	fs.Lookup("yes").Usage += ", or that there is no primary"
	return nodeOrder("replaced", "accept the new state directory of", "takes its place when it has caught up",
		func(a *app, c *api.Client, id protocol.NodeID) error {
			a.askAndNoteSessions(c, "the replacement of a voter")
			return c.ReplaceMember(a.ctx, api.Replace{Node: id, AcceptRisk: *yes, Reason: "`aiondb-ha node replace`"})
		})
}

func setupNodeDiscard(*pflag.FlagSet) runner {
	return nodeOrder("discarded", "set aside the data of",
		"sets its data aside, and follows the primary: see aiondb-ha status",
		func(a *app, c *api.Client, id protocol.NodeID) error {
			return c.DiscardData(a.ctx, id, "`aiondb-ha node discard`")
		})
}

// nodeOrder runs a call about one node. It prints what the node does next, or with --json its ID under field.
func nodeOrder(field, would, next string, call func(*app, *api.Client, protocol.NodeID) error) runner {
	return withNodeID(func(a *app, in *input, id protocol.NodeID) error {
		return change(a, in, func(c *api.Client) (any, error) {
			return map[string]protocol.NodeID{field: id}, call(a, c, id)
		}, always[any](would+" node "+id.String()), always[any](fmt.Sprintf("node %s %s", id, next)))
	})
}
