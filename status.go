package ha

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/httpapi"
	"github.com/aiondb/aiondb-ha/internal/httpapi/metrics"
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
	disk := n.core.DiskUse()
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
		FsyncUS:       n.core.WriteTime().Microseconds(),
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
	if err := n.core.FSM.Halted(); err != nil {
		s.Halted = err.Error()
	}
	alive := map[protocol.NodeID]bool{n.config.NodeID: true}
	for _, m := range n.gossip.Members() {
		alive[m.NodeID] = alive[m.NodeID] || m.Alive
	}
	lost := n.core.LostVoters()
	for _, id := range voters {
		if alive[id] && !slices.Contains(lost, id) {
			s.Quorum.Reachable++
		}
	}
	s.Warnings = []string{} // in JSON an empty list, not null
	for _, w := range warnings {
		s.Warnings = append(s.Warnings, w.texts(n, s)...)
	}
	nodes := n.Nodes()
	s.Versions = versions(nodes)
	s.RestartRisk, s.RestartRiskOf = restartRisk(s, nodes, lost)
	q, why := s.Quorum, n.core.Waiting()
	switch {
	case why != "":
		s.Blocked = "this node does not take part in the cluster yet: " + why
	case s.Blocked != "" && q.Reachable < q.Needed:
		s.Blocked = fmt.Sprintf("no quorum: %d of %d voters reachable, %d needed; %s",
			q.Reachable, q.Voters, q.Needed, s.Blocked)
	}
	if peer, there := n.mux.WrongSecret(); there && s.Blocked != "" {
		s.Blocked += fmt.Sprintf("; %s has a different cluster secret: set the same one on all nodes", peer)
	}
	return s
}

// maxRestartLag is how many LSNs a node may be behind the primary when another one is restarted.
const maxRestartLag = 1 << 20

func lostDirectory(id protocol.NodeID) string {
	return fmt.Sprintf("node %s has lost its state directory", id)
}

// versions returns the versions of the nodes that are alive.
func versions(nodes []NodeInfo) []string {
	all := []string{} // in JSON an empty list, not null
	for _, n := range nodes {
		if n.Alive && !slices.Contains(all, n.Version) {
			all = append(all, n.Version)
		}
	}
	slices.Sort(all)
	return all
}

// restartRisk returns why no node should be restarted now, and the only node to which that applies,
// if there is one. A restart is a short loss of one node. Writes go on if all others can replace it.
func restartRisk(s Status, nodes []NodeInfo, lost []protocol.NodeID) (risk string, of protocol.NodeID) {
	if s.Primary == protocol.NoNode {
		return "there is no primary", protocol.NoNode
	}
	if credentialFault(s.Credentials) != "" {
		return fmt.Sprintf("node %s cannot use its new secrets or certificates, and would not start", s.NodeID),
			protocol.NoNode // the others have probably got the same files
	}
	successors, drained := 0, 0
	for _, n := range nodes {
		switch {
		case !n.Voter:
			continue
		case !n.Alive:
			return fmt.Sprintf("node %s does not answer", n.NodeID), protocol.NoNode
		case slices.Contains(lost, n.NodeID):
			return lostDirectory(n.NodeID), protocol.NoNode
		case n.Condition != nil && !n.Condition.Serving:
			return databaseFault(n.NodeID, n.Condition), protocol.NoNode
		case n.Lag != nil && *n.Lag > maxRestartLag:
			return fmt.Sprintf("node %s is %d LSNs behind the primary", n.NodeID, *n.Lag), protocol.NoNode
		case n.NodeID == s.Primary || n.Witness:
		case n.Maintenance:
			drained++
		default:
			successors++
		}
	}
	switch {
	case s.Quorum.Voters-1 < s.Quorum.Needed:
		return fmt.Sprintf("writes would stop, because they need %d of %d voters", s.Quorum.Needed, s.Quorum.Voters),
			protocol.NoNode
	case s.Rules.Pause != nil:
		return "failover is paused", s.Primary
	case successors == 0 && drained > 0:
		return "all other nodes with data are in maintenance", s.Primary
	}
	return "", protocol.NoNode
}

// credentialFault returns why newer secrets or certificates are not used, "" if there is no fault. The
// node would not start with them.
func credentialFault(c CredentialStatus) string {
	if c.Fault == "" && c.APICertificate != nil {
		return c.APICertificate.Fault
	}
	return c.Fault
}

// Nodes returns what this node knows about all configured and registered nodes, and
// about those that gossip has found, by ID.
func (n *Node) Nodes() []NodeInfo {
	driver := n.core.Driver.Status()
	leader, _ := n.core.Consensus.Leader()
	infos := make(map[protocol.NodeID]*NodeInfo)
	info := func(id protocol.NodeID) *NodeInfo {
		if infos[id] == nil {
			infos[id] = &NodeInfo{NodeID: id, Role: protocol.RoleReplica, LastSeenMS: -1}
		}
		return infos[id]
	}
	for i, addr := range n.config.Nodes {
		info(protocol.NodeID(i + 1)).Address = addr
	}
	removed := map[protocol.NodeID]bool{}
	n.core.FSM.Read(func(s *fsm.State) {
		for _, c := range s.MemberChanges() {
			removed[c.NodeID] = c.Identity == "" && c.Removed
		}
		for _, m := range s.Members() {
			info(m.NodeID).DatabaseAddress = m.Address
		}
	})
	for _, id := range n.core.Consensus.Voters() {
		info(id).Voter = true
	}
	rules := n.Rules()
	for _, m := range rules.Witnesses {
		info(m.NodeID).Witness = true
	}
	for _, m := range rules.Maintenance {
		info(m.NodeID).Maintenance = true
	}
	for _, m := range n.gossip.Members() {
		i := info(m.NodeID)
		i.Address, i.APIAddress, i.Version, i.Alive = m.Addr, m.APIAddr, m.Version, m.Alive
		i.Role, i.Epoch, i.LSN = m.Heartbeat.Role, m.Heartbeat.Epoch, m.Heartbeat.WALLSN
		i.RTTUS, i.Condition = m.RTT.Microseconds(), reportedCondition(m, time.Now())
		if !m.Seen.IsZero() {
			i.LastSeenMS = time.Since(m.Seen).Milliseconds()
		}
	}
	self, h := info(n.config.NodeID), n.core.Driver.Heartbeat()
	self.Alive, self.LastSeenMS, self.Version, self.APIAddress = true, 0, n.config.Version, n.config.APIAddr
	self.Role, self.Epoch, self.LSN, self.Condition = h.Role, h.Epoch, h.WALLSN, n.condition()

	all := make([]NodeInfo, 0, len(infos))
	for id, i := range infos {
		if removed[id] && id != n.config.NodeID {
			continue
		}
		i.Leader, i.Primary, i.Priority = id == leader, id == driver.Primary, n.core.Priority(id)
		switch { // the role in a heartbeat may be older than the last change of the primary
		case i.Primary:
			i.Role = protocol.RolePrimary
		case i.Role == protocol.RolePrimary:
			i.Role = protocol.RoleReplica
		}
		all = append(all, *i)
	}
	setLags(all)
	return all
}

// setLags sets how far each node is behind the primary, and sorts the nodes by ID.
func setLags(nodes []NodeInfo) {
	slices.SortFunc(nodes, func(a, b NodeInfo) int { return cmp.Compare(a.NodeID, b.NodeID) })
	i := slices.IndexFunc(nodes, func(n NodeInfo) bool { return n.Primary && n.LastSeenMS >= 0 })
	if i < 0 {
		return
	}
	end := nodes[i].LSN
	for i := range nodes {
		if nodes[i].LastSeenMS < 0 || nodes[i].Witness {
			continue
		}
		var lag uint64
		if nodes[i].LSN < end {
			lag = uint64(end - nodes[i].LSN)
		}
		if c := nodes[i].Condition; c != nil && !nodes[i].Primary {
			lag += c.ReplayLag
		}
		nodes[i].Lag = &lag
	}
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

// backend adapts a Node to the HTTP API.
type backend struct{ *Node }

var _ httpapi.Backend = backend{}

// AddMember implements httpapi.Backend.
func (b backend) AddMember(ctx context.Context, m api.AddMember) (protocol.NodeID, error) {
	return b.Node.AddMember(ctx, m.Address, MemberOptions{Replica: m.Replica, AcceptRisk: m.AcceptRisk, Reason: m.Reason})
}

// Leads implements httpapi.Backend.
func (b backend) Leads() bool {
	leader, _ := b.core.Consensus.Leader()
	return leader == b.config.NodeID
}

// Submit implements httpapi.Backend.
func (b backend) Submit(ctx context.Context, write command.KvWrite,
	revision *uint64) (wait func() (fsm.Result, error)) {
	return b.core.Submit(ctx, write, revision)
}

// Watch implements httpapi.Backend.
func (b backend) Watch(filter fsm.Filter, after fsm.Cursor) (*fsm.Watcher, error) {
	return b.core.FSM.Updates().Watch(filter, after)
}

// Failovers implements httpapi.Backend.
func (b backend) Failovers(ctx context.Context) ([]failover.Failover, map[protocol.NodeID]error) {
	all, silent := b.core.Failovers(ctx)
	return b.recorder.Failovers(all...), silent
}

// RemoveMember implements httpapi.Backend.
func (b backend) RemoveMember(ctx context.Context, m api.RemoveMember) error {
	return b.Node.RemoveMember(ctx, m.Node, MemberOptions{AcceptRisk: m.AcceptRisk, Reason: m.Reason})
}

// Metrics implements httpapi.Backend.
func (b backend) Metrics() []metrics.Sample {
	s, port := b.Status(), b.mux.Stats()
	var samples []metrics.Sample
	add := func(kind, name, help string, value float64) {
		samples = append(samples, metrics.Sample{Name: "aiondb_ha_" + name, Help: help, Type: kind, Value: value})
	}
	gauge := func(name, help string, value float64) { add("gauge", name, help, value) }
	count := func(name, help string, value uint64) { add("counter", name, help, float64(value)) }
	flag := func(name, help string, on bool) {
		value := 0.0
		if on {
			value = 1
		}
		gauge(name, help+" (1 or 0).", value)
	}

	flag("primary", "This node is primary and may acknowledge writes", b.Probe(api.ProbePrimary).OK)
	gauge("lease_remaining_seconds", "Time for which this node may still acknowledge writes if nothing extends its lease.",
		b.leaseRemaining())
	flag("leader", "This node is the Raft leader", s.Leader == s.NodeID)
	gauge("epoch", "Epoch of the current primary.", float64(s.Epoch))
	gauge("floor", "Highest epoch that this node has promised to respect.", float64(s.Floor))
	gauge("raft_term", "Raft term.", float64(s.Term))
	gauge("wal_timeline", "Timeline of the last record in this node's WAL.", float64(s.Position.Timeline))
	gauge("wal_lsn", "Flushed LSN of this node's WAL.", float64(s.Position.LSN))
	gauge("applied_index", "Revision of the last applied command.", float64(s.AppliedIndex))
	gauge("last_contact_seconds", "Time since the last contact with the leader, negative if there was none.",
		float64(s.LastContactMS)/1000)
	gauge("last_contact_ms", "Deprecated: use aiondb_ha_last_contact_seconds.", float64(s.LastContactMS))
	gauge("voters", "Voters of the cluster.", float64(s.Quorum.Voters))
	gauge("voters_reachable", "Voters that are alive according to gossip and have their state directory.",
		float64(s.Quorum.Reachable))
	flag("blocked", "There is no primary as far as this node knows; the status has the reason", s.Blocked != "")
	gauge("warnings", "Warnings in the status of this node.", float64(len(s.Warnings)))
	flag("halted", "This node has stopped applying commands", s.Halted != "")
	gauge("uptime_seconds", "Seconds since the node was started.", float64(s.UptimeMS)/1000)

	flag("paused", "An operator has paused failover", s.Rules.Pause != nil)
	flag("maintenance", "An operator keeps this node from becoming primary",
		slices.ContainsFunc(s.Rules.Maintenance, func(m api.NodeMark) bool { return m.NodeID == s.NodeID }))
	flag("witness", "This node is a voter without data", b.config.Witness)
	gauge("cool_down_seconds", "Seconds for which other nodes are preferred as primary.",
		max(0, time.Until(s.CoolDownUntil).Seconds()))

	gauge("fsync_p99_seconds", "99th percentile of recent log writes, including fsync.", float64(s.FsyncUS)/1e6)
	flag("disk_too_slow", "That takes more than a fifth of the health check timeout", b.core.DiskWarning() != "")
	gauge("leader_silence_seconds", "Longest recent silence of a leader that was not replaced.",
		b.core.Consensus.LongestSilence().Seconds())
	gauge("state_dir_bytes", "Size of the state directory.", float64(s.Disk.UsedBytes))
	gauge("state_dir_limit_bytes", "Size that the state directory should stay below.", float64(s.Disk.LimitBytes))
	flag("disk_full", "Nothing more can be written to the disk of the state directory", b.core.DiskFull() != "")
	count("connections_accepted_total", "Authenticated connections to the HA port.", port.Accepted)
	count("connections_rejected_total", "Connections to the HA port that were closed before they were authenticated.",
		port.Rejected)
	gauge("connections_open", "Open connections of the HA port, in both directions.", float64(port.Open))
	count("gossip_packets_dropped_total", "Gossip packets dropped because the queue was full.", port.PacketsDropped)
	count("gossip_packets_foreign_total", "Packets to the HA port that no gossip key decrypts.", port.PacketsForeign)

	gauge("secrets_accepted", "Accepted cluster secrets; more than one only during a rotation.",
		float64(len(s.Credentials.Secrets)))
	flag("credentials_fault", "Newer secrets or certificates cannot be used", s.Credentials.Fault != "")
	if cert := s.Credentials.Certificate; cert != nil {
		gauge("certificate_expires_seconds", "Seconds until this node's certificate expires, negative afterwards.",
			float64(cert.ExpiresS))
		gauge("certificate_ca_expires_seconds", "Seconds until the last certificate of the CA expires.",
			time.Until(cert.CAExpires).Seconds())
	}
	if cert := s.Credentials.APICertificate; cert != nil {
		gauge("api_certificate_expires_seconds", "Seconds until the API's certificate expires, negative afterwards.",
			float64(cert.ExpiresS))
		flag("api_certificate_fault", "A newer certificate of the API cannot be used", cert.Fault != "")
	}
	return slices.Concat(samples, conditionMetrics(s.Condition), b.failoverMetrics(), metrics.Libraries())
}

// failoverMetrics returns the metrics with labels: those by node, by cause and by step.
func (b backend) failoverMetrics() (samples []metrics.Sample) {
	add := func(s metrics.Sample, label, value string) {
		s.Name, s.Labels = "aiondb_ha_"+s.Name, map[string]string{label: value}
		samples = append(samples, s)
	}
	add(metrics.Sample{Name: "build_info", Type: "gauge", Help: "The version of this node, with the value 1.", Value: 1},
		"version", b.config.Version)
	for _, n := range b.Nodes() {
		node := n.NodeID.String()
		up := 0.0
		if n.Alive {
			up = 1
		}
		add(metrics.Sample{Name: "node_alive", Type: "gauge", Help: "Gossip finds the node alive (1 or 0).", Value: up},
			"node", node)
		if n.Lag != nil {
			add(metrics.Sample{Name: "node_lag_lsns", Type: "gauge", Value: float64(*n.Lag),
				Help: "LSNs that the node is behind the primary."}, "node", node)
		}
		if n.RTTUS > 0 {
			add(metrics.Sample{Name: "node_round_trip_seconds", Type: "gauge", Value: float64(n.RTTUS) / 1e6,
				Help: "Round trip to the node."}, "node", node)
		}
	}
	tally := b.core.Driver.Tally()
	for _, cause := range []string{failover.CauseSilence, failover.CauseHandover, failover.CauseElection} {
		add(metrics.Sample{Name: "failovers_total", Type: "counter", Value: float64(tally.Failovers[cause]),
			Help: "Failovers in which this node became primary."}, "cause", cause)
	}
	for _, step := range slices.Sorted(maps.Keys(tally.Steps)) {
		sum := tally.Steps[step]
		add(metrics.Sample{Name: "failover_step_seconds", Type: "summary", Value: sum.SumMS / 1000, Count: sum.Count,
			Help: "Duration of the steps of these failovers, by the event that ends the step."}, "step", step)
	}
	return samples
}

// leaseRemaining returns for how long this node may still acknowledge writes without extending
// its lease. It is infinite if no other node can become primary, and 0 on other nodes.
func (n *Node) leaseRemaining() float64 {
	epoch, _ := n.Guard().Epoch()
	switch deadline, err := n.Guard().CheckUntil(epoch); {
	case err != nil:
		return 0
	case deadline == fencing.NoDeadline:
		return math.Inf(1)
	default:
		return max(0, (deadline - n.Guard().Now()).Seconds())
	}
}
