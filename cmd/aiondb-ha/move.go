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
	// movePatience is how long the command waits without --timeout, after the voters have last changed.
	movePatience = 10 * time.Minute
	// moveGoesOn ends the errors after which the order stands.
	moveGoesOn = "the move continues: `aiondb-ha status` shows it, and a move to the former voters takes it back"
)

func (a *app) moveCommand() *cobra.Command {
	return a.remote(&cobra.Command{
		Use: "move", Short: "move the cluster to another site, or back, without losing writes",
		Long: "Afterwards exactly the named nodes vote, and one of them is primary. All others follow as non-voters.\n" +
			"Add the nodes of a second site with `aiondb-ha node add --replica` first.\n" +
			"\n" +
			"The cluster stores the request, and changes one vote at a time. The command shows the steps, and returns at\n" +
			"the end. The move goes on without it. A later move replaces an earlier one, also midway." + endsSessions +
			" That happens for each vote, and for the handover.",
		Example: "aiondb-ha move --to 4,5,6 --reason 'the yearly drill'\naiondb-ha move --to 1,2,3",
	}, withDryRun(setupMove))
}

func setupMove(fs *pflag.FlagSet) runner {
	to := fs.String("to", "", "`IDS` of all nodes that are to vote, separated by commas")
	reason := fs.String("reason", "", "reason as `TEXT`, for the records")
	yes := riskFlag(fs)
	return func(a *app, in *input) error {
		if *to == "" {
			return misused("--to is missing: name all nodes that are to vote, as in --to 4,5,6")
		}
		move := api.Move{AcceptRisk: *yes, Reason: cmp.Or(*reason, "`aiondb-ha move`")}
		for text := range strings.SplitSeq(*to, ",") {
			id, err := protocol.ParseNodeID(strings.TrimSpace(text))
			if err != nil {
				return misused("--to: %v", err)
			}
			move.To = append(move.To, id)
		}
		move.To = slices.Compact(slices.Sorted(slices.Values(move.To)))
		c, _, err := a.withQuorum(in, cmp.Or(time.Duration(in.timeout), switchoverTimeout))
		if err != nil {
			return err
		}
		began := time.Now()
		s, err := c.Move(a.ctx, move)
		if err == nil && a.dryRun() {
			return a.would(in, "make exactly the nodes %s vote", protocol.ListNodes(move.To))
		}
		if err == nil && s.Move != nil {
			a.noteSessions(s, "each step of the move")
		}
		if err == nil {
			s, err = a.awaitMove(c, move.To, time.Duration(in.timeout))
		}
		if err != nil {
			return err
		}
		return a.result(in, s, "the voters are %s, and node %s is primary (%s)", protocol.ListNodes(move.To), s.Primary,
			millis(time.Since(began).Milliseconds()))
	}
}

// awaitMove shows the steps of a move until it is done, and returns the status then. Without a limit it waits for as
// long as the voters keep changing.
func (a *app) awaitMove(c *api.Client, to []protocol.NodeID, limit time.Duration) (api.Status, error) {
	began, changed, voters, shown := time.Now(), time.Now(), 0, ""
	for {
		s, err := c.Status(a.ctx)
		step := "there is no primary: " + s.Blocked
		switch {
		case err != nil:
			step = err.Error()
		case s.Move != nil && !slices.Equal(s.Move.To, to):
			return s, fmt.Errorf("a later order moves the cluster to the nodes %s instead: see `aiondb-ha status`",
				protocol.ListNodes(s.Move.To))
		case s.Move != nil && (s.Primary != protocol.NoNode || s.Quorum.Reachable >= s.Quorum.Needed):
			step = s.Move.Step
		case s.Move == nil && s.Primary != protocol.NoNode:
			return s, a.checkVoters(c, to)
		}
		if err == nil && s.Quorum.Voters != voters {
			changed, voters = time.Now(), s.Quorum.Voters
		}
		if step != shown && a.ctx.Err() == nil {
			shown = step
			fmt.Fprintf(a.stderr, "%s (%v)\n", term.Safe(step), time.Since(began).Round(handoverPoll))
		}
		if limit > 0 && time.Since(began) > limit || limit == 0 && time.Since(changed) > movePatience {
			return s, fmt.Errorf("not done after %v, and %s", time.Since(began).Round(time.Second), moveGoesOn)
		}
		select {
		case <-time.After(handoverPoll):
		case <-a.ctx.Done():
			return s, errors.New("interrupted, and " + moveGoesOn)
		}
	}
}

// checkVoters returns an error unless exactly some nodes vote. Another order may have come and gone unseen.
func (a *app) checkVoters(c *api.Client, want []protocol.NodeID) error {
	nodes, err := c.Nodes(a.ctx)
	var voters []protocol.NodeID
	for _, n := range nodes {
		if n.Voter {
			voters = append(voters, n.NodeID)
		}
	}
	if err == nil && !slices.Equal(voters, want) {
		err = fmt.Errorf("the voters are %s, because of a later order or because the node that answers is behind: see "+
			"`aiondb-ha status`", protocol.ListNodes(voters))
	}
	return err
}

// describeReplica says what a disaster would lose if only a replica without a vote remained.
func describeReplica(r api.Replica, style term.Style) string {
	text := "it is not known what a disaster would lose"
	if r.LossMS != nil {
		text = fmt.Sprintf("a disaster would lose at most %.1f s of commits", float64(*r.LossMS)/1e3)
	}
	if !r.Connected {
		text = style.Yellow("cut off; " + text)
	}
	return fmt.Sprintf("node %s, %s", r.NodeID, text)
}
