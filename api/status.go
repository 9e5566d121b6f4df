package api

import (
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Status is what a node knows about itself and its cluster.
type Status struct {
	NodeID  protocol.NodeID   `json:"node_id"`
	Version string            `json:"version"`
	Role    protocol.NodeRole `json:"role"`
	// State is the state of the failover state machine: Idle, MonitoringPrimary,
	// ElectionInProgress, PromotionPending or Promoted.
	State string `json:"state"`

	Epoch  protocol.Epoch  `json:"epoch"`  // of the current primary; 0 before the first
	Floor  protocol.Epoch  `json:"floor"`  // highest epoch that this node has promised to respect
	Term   uint64          `json:"term"`   // Raft term
	Leader protocol.NodeID `json:"leader"` // Raft leader; 0 if unknown

	Primary        protocol.NodeID `json:"primary"` // 0 if unknown
	PrimaryAddress string          `json:"primary_address"`

	Database      string            `json:"database"` // name, version and protection; "" if it does not say
	Position      protocol.Position `json:"position"` // of this node's WAL
	AppliedIndex  uint64            `json:"applied_index"`
	LastContactMS int64             `json:"last_contact_ms"` // since it heard the leader, or led a quorum; -1: never

	Condition *Condition `json:"condition,omitempty"` // of this node's database; absent on a witness
	// Streams has the way by which each replica gets its log, if the database has several.
	Streams []Stream `json:"streams,omitempty"`
	// Archive is how far the primary has archived its log. It is absent without an archive.
	Archive *protocol.ArchiveState `json:"archive,omitempty"`

	// Replicas has the members with data and without a vote, by ID.
	Replicas []Replica `json:"replicas,omitempty"`
	// Move is absent unless the voters are being changed by a move.
	Move *PendingMove `json:"move,omitempty"`
	// Operations has the operations that run or wait. It is absent if there are none.
	Operations []Operation `json:"operations,omitempty"`
	// Engine is the kind of the cluster's database, such as "postgres". It is absent if an embedder has named none.
	Engine string `json:"engine,omitempty"`

	// ClusterID and DatabaseID are the identities of the cluster and its database; absent until they are known.
	ClusterID  string `json:"cluster_id,omitempty"`
	DatabaseID string `json:"database_id,omitempty"`

	Quorum Quorum `json:"quorum"`

	Timing   ClusterTiming `json:"timing"`   // timeouts of the cluster
	Rules    Rules         `json:"rules"`    // set by operators
	Aside    string        `json:"aside"`    // why the rules keep this node from becoming primary; "" if they do not
	Warnings []string      `json:"warnings"` // things that work but need attention
	FsyncUS  int64         `json:"fsync_us"` // 99th percentile of recent log writes, µs
	Disk     DiskUse       `json:"disk"`

	// Findings has Halted or Blocked, and then the Warnings, with their codes. It is absent if there are none.
	Findings []protocol.Finding `json:"findings,omitempty"`

	CoolDownUntil time.Time `json:"cool_down_until,omitzero"` // until then other nodes are preferred as primary

	Blocked  string `json:"blocked"` // why there is no primary, or why this node cannot become primary; "" if neither
	Halted   string `json:"halted"`  // why this node has stopped applying commands; "" if it has not
	UptimeMS int64  `json:"uptime_ms"`

	Versions []string `json:"versions"` // of the nodes that are alive; more than one during an upgrade
	// RestartRisk is why no node should be restarted now, as in an upgrade; "" if one may be.
	RestartRisk string `json:"restart_risk"`
	// RestartRiskOf is the only node to which RestartRisk applies; 0: it applies to all.
	RestartRiskOf protocol.NodeID `json:"restart_risk_of"`

	Credentials CredentialStatus `json:"credentials"`
}

// Operation is a change of the cluster that runs or waits. Its texts are for people, and may change.
type Operation struct {
	// Kind is members, vote, move, upgrade, switched, timing, recovery, pause, recopy, server_restart, switchover (while
	// it is queued) or handover. Later releases may add others.
	Kind    string          `json:"kind"`
	NodeID  protocol.NodeID `json:"node_id,omitempty"` // if it concerns one node
	Text    string          `json:"text"`
	Step    string          `json:"step"`
	Waiting string          `json:"waiting,omitempty"` // what holds it up
}

// DiskUse is the size of a node's state directory.
type DiskUse struct {
	UsedBytes  int64 `json:"used_bytes"`
	LimitBytes int64 `json:"limit_bytes"` // the directory stays below; it grows with the replicated state
}

// Timing holds the durations that determine how fast a failover is.
type Timing struct {
	HealthCheckTimeoutMS  int64 `json:"health_check_timeout_ms"`  // how long the leader may be silent
	HealthCheckIntervalMS int64 `json:"health_check_interval_ms"` // between two checks of the database
	ElectionTimeoutMS     int64 `json:"election_timeout_ms"`      // of one election or ballot
}

// ClusterTiming is the timing that all nodes of the cluster use.
type ClusterTiming struct {
	Timing
	Set     *Mark `json:"set"`     // null while the timing is that of the node's settings
	Adopted bool  `json:"adopted"` // this node uses it; after a change, one node after the other adopts it
	// Automatic means that the cluster chooses the timeout, and Set has the reason. Otherwise it is pinned.
	Automatic bool `json:"automatic,omitempty"`
	// PrimaryTimeoutMS is the earlier health check timeout, while the primary keeps it until its epoch ends.
	PrimaryTimeoutMS int64 `json:"primary_timeout_ms,omitempty"`
}

// Quorum counts the voters of the cluster.
type Quorum struct {
	Voters int `json:"voters"`
	Needed int `json:"needed"`
	// Reachable includes the node that answers. A voter that gossip finds alive does not count if it
	// has lost its state directory.
	Reachable int `json:"reachable"`
	// Confirmed is true on a primary that has all earlier writes on a majority of exactly
	// these voters. Only then can the voters change.
	Confirmed bool `json:"confirmed"`
}

// CredentialStatus describes the credentials of a node without revealing them.
type CredentialStatus struct {
	// Secrets identifies the accepted cluster secrets, the one used for sending
	// first. Two nodes show the same identifier only for the same secret.
	Secrets     []string           `json:"secrets"`
	Certificate *CertificateStatus `json:"certificate"` // null if the cluster secret is the only credential
	Fault       string             `json:"fault"`       // why newer credentials are not used; "" if there is no problem

	APICertificate *APICertificateStatus `json:"api_certificate"` // null if the API does not use TLS
}

// CertificateStatus describes the certificate that a node shows to other nodes.
type CertificateStatus struct {
	Serial    string    `json:"serial"` // hexadecimal
	NotAfter  time.Time `json:"not_after"`
	ExpiresS  int64     `json:"expires_s"` // seconds left; negative after the end
	CAs       []string  `json:"cas"`       // accepted authorities: the first bytes of each SHA-256, hexadecimal
	CAExpires time.Time `json:"ca_not_after"`
	Warning   string    `json:"warning"` // not empty when the end is near
}

// APICertificateStatus describes the certificate of the HTTP API.
type APICertificateStatus struct {
	NotAfter time.Time `json:"not_after"`
	ExpiresS int64     `json:"expires_s"` // seconds left; negative after the end
	Fault    string    `json:"fault"`     // why a newer certificate is not used; "" if there is no problem
	Warning  string    `json:"warning"`   // not empty when the end is near
}

// Nodes is the answer that lists the nodes of the cluster.
type Nodes struct {
	Nodes []NodeInfo `json:"nodes"` // by ID
}

// NodeInfo is what one node knows about another, or about itself.
type NodeInfo struct {
	NodeID          protocol.NodeID   `json:"node_id"`
	Address         string            `json:"address"` // HA port
	DatabaseAddress string            `json:"database_address"`
	APIAddress      string            `json:"api_address"` // HOST:PORT, or a URL if the API uses TLS
	Alive           bool              `json:"alive"`       // according to gossip
	Role            protocol.NodeRole `json:"role"`
	Epoch           protocol.Epoch    `json:"epoch"` // highest epoch that the node has promised to respect
	LSN             protocol.LSN      `json:"lsn"`
	Lag             *uint64           `json:"lag"`          // LSNs behind the primary, replay included; null if unknown
	RTTUS           int64             `json:"rtt_us"`       // round trip, µs; 0 if not measured
	LastSeenMS      int64             `json:"last_seen_ms"` // -1: never
	Version         string            `json:"version"`
	Leader          bool              `json:"leader"`
	Primary         bool              `json:"primary"`
	Voter           bool              `json:"voter"`
	Witness         bool              `json:"witness"`     // a voter without data
	Maintenance     bool              `json:"maintenance"` // an operator keeps the node from becoming primary
	Priority        int               `json:"priority"`    // the primary hands over to a node with a higher one

	Condition *Condition `json:"condition,omitempty"` // of its database; absent on a witness, or if unknown
	// NotReady is why the node could not take over soon. It is absent if the node could, or has not said.
	NotReady string `json:"not_ready,omitempty"`
	// RoundTrips has those between this node and the others. It is absent if none is measured.
	RoundTrips *RoundTrips `json:"round_trips_us,omitempty"`
}

// RoundTrips has round trips in µs, by node. Each is the shortest of the last seconds in which both nodes answered.
type RoundTrips map[protocol.NodeID]int64

// Switchover asks for another primary.
type Switchover struct {
	To protocol.NodeID `json:"to"` // absent or 0: the best replica
}

// The probes, for load balancers: GET /NAME answers with status 200 or 503.
const (
	ProbePrimary = "primary" // the node is primary, may acknowledge writes, and its database serves
	ProbeReplica = "replica" // the node follows a primary, and its database serves
	ProbeLeader  = "leader"  // the node is the Raft leader
	ProbeHealth  = "health"  // the node applies commands
	ProbeReady   = "ready"   // the node also knows a leader and a primary, and its database serves

	ProbeReadWrite = "read-write" // the same as ProbePrimary
	ProbeMaster    = "master"     // the same as ProbePrimary
	ProbeReadOnly  = "read-only"  // ProbePrimary or ProbeReplica succeeds
	ProbeInSync    = "in-sync"    // ProbeReady succeeds, and the node has nearly all the WAL that a write quorum has
)

// Probe is the answer to a probe.
type Probe struct {
	OK     bool   `json:"ok"`
	Reason string `json:"reason,omitempty"` // only for callers that may read
}

// Event is one entry of a node's journal: what happened, and why.
type Event struct {
	// Seq counts from 1 without gaps. The journal is in memory: Seq starts again
	// when the node restarts.
	Seq   uint64          `json:"seq"`
	At    time.Time       `json:"at"`
	Event string          `json:"event"` // such as ElectionWon
	Epoch protocol.Epoch  `json:"epoch,omitempty"`
	Node  protocol.NodeID `json:"node,omitempty"` // which node the event is about, if it is another one
	// By is the name of the API token that sent the request, if the event is an OperatorRequest.
	By string `json:"by,omitempty"`
	// Detail is a sentence for people.
	Detail string `json:"detail,omitempty"`
	// SinceMS is the time since the failover began that the event belongs to, ms.
	SinceMS float64 `json:"since_ms,omitempty"`
	// StepMS is how long the step took that ends with the event, ms.
	StepMS float64 `json:"step_ms,omitempty"`
}

// Events is the answer that lists the journal of a node, oldest event first.
type Events struct {
	Events []Event `json:"events"`
}

// Failover is one change of the primary.
type Failover struct {
	Epoch protocol.Epoch  `json:"epoch"`
	Node  protocol.NodeID `json:"node"` // the new primary
	At    time.Time       `json:"at"`
	// First reports that this is the first start of the cluster, so there was no previous primary.
	First bool `json:"first,omitempty"`
	// Cause is silence, handover or election. It and the next two fields are missing if the new primary was lost
	// before it had stored them or passed them on.
	Cause string `json:"cause,omitempty"`
	// TotalMS is the time from the last contact with the previous primary to the last of Steps.
	TotalMS float64 `json:"total_ms,omitempty"`
	Steps   []Event `json:"steps,omitempty"` // from the journal of the new primary
}

// Failovers is the answer that lists the latest failovers of the cluster, oldest first.
type Failovers struct {
	Failovers []Failover   `json:"failovers"`
	Silent    []SilentNode `json:"silent"` // the nodes whose journals are missing
}

// SilentNode is a node that did not answer another one.
type SilentNode struct {
	NodeID protocol.NodeID `json:"node_id"`
	Reason string          `json:"reason"`
}

// SessionHeader is the header in which the dashboard sends Session.Page. A session is valid
// only with both this header and its cookie.
const SessionHeader = "Aiondb-Ha-Session"

// Login asks for a session, which the dashboard uses in place of a token.
type Login struct {
	Token string `json:"token"`
}

// Session describes what the caller may do.
type Session struct {
	Required bool   `json:"required"` // the API needs a token
	Scope    string `json:"scope"`    // none, read or admin
	// Restricted means that the caller has no admin token, and is neither root nor the node's user. Such a caller may
	// use keys, but can neither control the cluster nor configure the database.
	Restricted bool `json:"restricted,omitempty"`
	// Page is for SessionHeader. Only the answer to a Login has it.
	Page string `json:"page,omitempty"`
}
