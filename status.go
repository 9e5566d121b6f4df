package ha

import (
	"cmp"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/apiview"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/raftversion"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The types of Status and Nodes, re-exported so that embedders need to import
// only this package.
type (
	// Status is what a node knows about itself and its cluster.
	Status = api.Status
	// NodeInfo is what one node knows about another, or about itself.
	NodeInfo = api.NodeInfo
	// Finding is a condition that needs the attention of an operator.
	Finding = protocol.Finding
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
	s.Replicas = apiview.Replicas(n.core.Replicas.All())
	if move, step, pending := n.core.Members.Moving(); pending {
		s.Move = &api.PendingMove{To: move.Voters, Step: step, Mark: api.Mark(move.Mark)}
	}
	s.Engine, s.Operations = n.config.Engine, apiview.Operations(n.core.Operations())
	nodes := n.Nodes()
	s.Versions, s.Streams, s.Archive = apiview.Versions(nodes), apiview.Streams(nodes), apiview.Archive(nodes)
	seen := findings.Snapshot{Status: s, Now: time.Now(), Nodes: nodes, Voters: voters, Lost: lost, Failed: failure != nil}
	n.core.Observe(&seen)
	n.addSurroundings(&seen)
	return seen.Tell()
}

// addSurroundings adds what the core does not know to a snapshot: sockets, files, settings and the embedder.
func (n *Node) addSurroundings(s *findings.Snapshot) {
	for _, m := range n.gossip.Members() {
		if !m.Local {
			s.Gossip = append(s.Gossip, findings.Member{NodeID: m.NodeID, Alive: m.Alive, Seen: m.Seen, Reported: m.Reported})
		}
	}
	for _, notice := range n.notices.All() {
		s.Unstarted = append(s.Unstarted, findings.Unstarted(notice))
	}
	if peer, there := n.mux.WrongSecret(); there {
		s.WrongSecret = peer.String()
	}
	if n.timed {
		s.Timeouts.Settings = &fsm.Timing{CheckTimeout: n.config.HealthCheckTimeout,
			ElectionTimeout: n.config.ElectionTimeout}
	}
	s.Noted = slices.Concat(s.Noted,
		findings.Each(findings.RaftLogUnwritable, s.NodeID, n.logFault()),
		findings.Each(findings.NodeListOutdated, s.NodeID, n.listWarning()),
		*cmp.Or(n.warning.Load(), new([]Finding)), n.updateFindings(),
		findings.Each(findings.RaftUntested, s.NodeID, raftversion.Warning()))
}

// SetFindings is SetWarning for any number of warnings with codes. It replaces what either has set before. Begin the
// codes with the name of your program, so that they differ from those of later releases.
func (n *Node) SetFindings(all ...Finding) {
	n.warning.Store(new(findings.Complete(all, findings.EmbedderWarning, n.config.NodeID)))
}

// updateFindings returns what SetUpdateWarning has got.
func (n *Node) updateFindings() []Finding {
	return findings.Each(findings.ProgramUpdated, n.config.NodeID, *cmp.Or(n.update.Load(), new(string)))
}

// fitness returns what this node publishes about its files and credentials.
func (n *Node) fitness() core.Fitness {
	c, now := n.config.withAPICertificate(n.credentials.Status()), time.Now()
	all := append(findings.OfCredentials(n.config.NodeID, c, now), n.updateFindings()...)
	return core.Fitness{Storage: n.logFault(), Restart: findings.RestartFault(c, now), Findings: all,
		Warnings: findings.Texts(all)}
}

// logFault returns why the Raft log takes no entries after its files were changed, or "".
func (n *Node) logFault() string {
	if err := n.files.Log.Fault(); err != nil {
		return err.Error()
	}
	return ""
}

// listWarning is findings.ListDiffers for this node.
func (n *Node) listWarning() string {
	var changes []fsm.MemberChange
	n.core.FSM.Read(func(s *fsm.State) { changes = s.MemberChanges() })
	voters := n.core.Consensus.Voters()
	for id := range n.core.Consensus.Addresses() {
		if !slices.Contains(voters, id) { // a founder may have given up its vote
			changes = append(changes, fsm.MemberChange{NodeID: id})
		}
	}
	return findings.ListDiffers(len(n.config.Nodes), voters, changes)
}

// Rules returns the rules for failover that this node knows.
func (n *Node) Rules() Rules { return apiview.Rules(n.rules()) }
