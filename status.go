package ha

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The types of Status and Nodes, re-exported so that embedders need to import
// only this package.
type (
	// Status is what a node knows about itself and its cluster.
	Status = api.Status
	// NodeInfo is what one node knows about another, or about itself.
	NodeInfo = api.NodeInfo
	// Rules are the rules for failover that operators have set.
	Rules = api.Rules
	// CredentialStatus describes the credentials of a node without revealing them.
	CredentialStatus = api.CredentialStatus
)

// Describer is implemented by a Database that describes itself in Status.Database.
type Describer interface {
	// Describe returns for example the name and version of the database. It must not block.
	Describe() string
}

// Status returns the current knowledge of this node. It does not ask other nodes.
func (n *Node) Status() Status {
	driver := n.core.Driver.Status()
	leader, term := n.core.Consensus.Leader()
	voters := n.core.Consensus.Voters()
	disk := n.core.Disk.Use()
	s := Status{
		NodeID:        n.config.NodeID,
		Version:       n.config.Version,
		Role:          driver.Role,
		State:         driver.State.String(),
		Epoch:         driver.Epoch,
		Floor:         driver.Floor,
		Term:          term,
		Leader:        leader,
		Primary:       driver.Primary,
		Position:      driver.Position,
		LastContactMS: n.core.ContactAge(),
		Quorum: api.Quorum{Voters: len(voters), Needed: len(voters)/2 + 1,
			Confirmed: len(voters) > 0 && slices.Equal(n.core.Driver.ConfirmedVoters(), voters)},
		Timing:        n.Timing(),
		Rules:         n.Rules(),
		Aside:         driver.Ineligible,
		FsyncUS:       n.core.Disk.P99().Microseconds(),
		Disk:          api.DiskUse{UsedBytes: disk.Total, LimitBytes: disk.Limit()},
		CoolDownUntil: driver.CoolDownUntil,
		Blocked:       driver.Blocked,
		UptimeMS:      time.Since(n.started).Milliseconds(),
		Condition:     n.condition(),
		Credentials:   n.config.withAPICertificate(n.credentials.Status()),
	}
	s.ClusterID, s.DatabaseID = n.core.Custodian.Identities()
	if n.describer != nil {
		s.Database = n.describer.Describe()
	}
	n.core.FSM.Read(func(state *fsm.State) {
		s.AppliedIndex = state.Revision()
		if m, there := state.Member(s.Primary); there {
			s.PrimaryAddress = m.Address
		}
	})
	failure := n.core.Consensus.Err()
	if err := cmp.Or(failure, n.core.FSM.Halted()); err != nil {
		s.Halted = err.Error()
	}
	alive := map[protocol.NodeID]bool{n.config.NodeID: true}
	for _, m := range n.gossip.Members() {
		alive[m.NodeID] = alive[m.NodeID] || m.Alive
	}
	lost := n.core.Roster.LostVoters()
	for _, id := range voters {
		if alive[id] && !slices.Contains(lost, id) {
			s.Quorum.Reachable++
		}
	}
	s.Replicas = replicas(n.core.Replicas.All())
	if move, step, pending := n.core.Members.Moving(); pending {
		s.Move = &api.PendingMove{To: move.Voters, Step: step, Mark: api.Mark(move.Mark)}
	}
	s.Warnings = []string{} // in JSON an empty list, not null
	nodes, readiness := n.Nodes(), n.readiness()
	for _, w := range warnings {
		s.Warnings = append(s.Warnings, w.texts(n, survey{s, nodes, readiness, lost})...)
	}
	s.Versions, s.Streams = versions(nodes), streams(nodes)
	s.RestartRisk, s.RestartRiskOf = restartRisk(survey{s, nodes, readiness, lost})
	q, why := s.Quorum, n.core.Waiting()
	switch {
	case failure != nil: // what it knew of the cluster is out of date
		s.Blocked, s.Primary, s.PrimaryAddress = s.Halted, protocol.NoNode, ""
	case why != "":
		s.Blocked = "this node does not take part in the cluster yet: " + why
	case n.core.Recoverer.Awaits() != "":
		s.Blocked = n.core.Recoverer.Awaits()
	case s.Blocked != "" && q.Reachable < q.Needed:
		s.Blocked = fmt.Sprintf("no quorum: %d of %d voters reachable, %d needed; %s",
			q.Reachable, q.Voters, q.Needed, s.Blocked)
	}
	if peer, there := n.mux.WrongSecret(); there && s.Blocked != "" {
		s.Blocked += fmt.Sprintf("; %s has a different cluster secret: set the same one on all nodes", peer)
	}
	return s
}

func replicas(known []core.Replica) (all []api.Replica) {
	for _, r := range known {
		one := api.Replica{NodeID: r.Node, Connected: !r.Cut}
		if r.Loss != nil {
			one.LossMS = new(r.Loss.Milliseconds())
		}
		all = append(all, one)
	}
	return all
}

// Rules returns the rules for failover that this node knows.
func (n *Node) Rules() Rules {
	stored := n.rules()
	rules := Rules{
		Pause:       (*api.Mark)(stored.Pause),
		Maintenance: nodeMarks(stored.Maintenance),
		Witnesses:   nodeMarks(stored.Witnesses),
	}
	if p := stored.Permit; p != nil {
		rules.Permit = &api.Permit{NodeID: p.NodeID, After: p.After, Mark: api.Mark(p.Mark),
			Position: p.Position, Expires: p.Expires}
	}
	if set := stored.WriteSet; set != nil {
		rules.WriteSet = &api.WriteSet{Nodes: set.Nodes, Complete: set.Complete, Mark: api.Mark(set.Mark)}
	}
	return rules
}

func nodeMarks(stored []fsm.NodeMark) []api.NodeMark {
	marks := make([]api.NodeMark, len(stored)) // in JSON an empty list, not null
	for i, m := range stored {
		marks[i] = api.NodeMark{NodeID: m.NodeID, Mark: api.Mark(m.Mark)}
	}
	return marks
}
