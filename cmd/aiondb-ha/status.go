package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/protocol"
)

func setupStatus(fs *pflag.FlagSet) runner {
	check := fs.Bool("check", false, "as a monitoring plugin: exit with 0 (OK), 1 (warning), 2 (critical) or 3 (unknown)")
	return func(a *app, in *input) error {
		switch {
		case *check:
			return a.checkStatus(in)
		case in.json:
			return request(a, in, func(c *api.Client) (api.Status, error) { return c.Status(a.ctx) }, nil)
		}
		v, s, err := a.askVerdict(in)
		if err != nil {
			return err
		}
		return verdictTable(v, a.style()).Append(statusTable(s, a.style())).Write(a.stdout, a.style())
	}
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
	case s.Primary == protocol.NoNode && s.Epoch == 0 && s.Floor == 0: // this node has never known one
		row("primary", "%s", style.Yellow("none yet"))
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
	operationRows(s, style, row)
	if s.Database != "" {
		row("database", "%s", term.Safe(s.Database))
	}
	row("position", "%s", notationOf(s).position(&s.Position))
	for _, stream := range s.Streams {
		way := stream.Way
		if stream.Reason != "" {
			way += ": " + stream.Reason
		}
		row("stream", "node %s, %s", stream.NodeID, term.Safe(way))
	}
	if a := s.Archive; a != nil {
		lag := ""
		if a.LagBytes > 0 {
			lag = fmt.Sprintf(", %s and %s behind", notationOf(s).lag(a.LagBytes), millis(int64(a.LagSeconds*1000)))
		}
		row("archive", "complete up to LSN %s%s", notationOf(s).lsn(a.CompleteTo), lag)
		row("backup", "%s", describeLastBackup(*a, style))
	}
	for _, r := range s.Replicas {
		row("no vote", "%s", describeReplica(r, style))
	}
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

// describeLastBackup gives the age of the last base backup.
func describeLastBackup(a protocol.ArchiveState, style term.Style) string {
	if a.LastBackup.IsZero() {
		return style.Yellow("none known")
	}
	age := millis(max(0, time.Since(a.LastBackup).Milliseconds())) + " ago"
	if a.NeedsBackup {
		return style.Yellow(age + ", and a new one is needed")
	}
	return age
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
	var status api.Status
	return request(a, in, func(c *api.Client) (api.Nodes, error) {
		nodes, err := c.Nodes(a.ctx)
		if err == nil && !in.json {
			status, _ = c.Status(a.ctx) // without it, positions are plain numbers
		}
		return api.Nodes{Nodes: nodes}, err
	}, func(list api.Nodes) error { return a.showNodes(list, notationOf(status)) })
}

func (a *app) showNodes(list api.Nodes, shown notation) error {
	style := a.style()
	tab := term.NewTable("NODE", "ROLE", "EPOCH", "LSN", "LAG", "RTT", "SEEN", "DATABASE", "API", "").Right(2, 3, 4, 5)
	for _, n := range list.Nodes {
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
			lag = shown.lag(*n.Lag)
		}
		if n.RTTUS > 0 {
			rtt = micros(n.RTTUS)
		}
		if n.NotReady != "" && !n.Primary && (n.Condition == nil || n.Condition.Fault != n.NotReady) {
			notes = append(notes, "not ready: "+term.Safe(n.NotReady))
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
		tab.Row(n.NodeID.String(), role, count(n.Epoch), shown.lsn(n.LSN), lag, rtt, seen,
			term.Safe(n.DatabaseAddress), term.Safe(n.APIAddress), style.Dim(strings.Join(notes, ", ")))
	}
	if err := tab.Write(a.stdout, style); err != nil {
		return err
	}
	return a.showRoundTrips(list.Nodes)
}
