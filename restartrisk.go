package ha

import (
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/protocol"
)

// maxRestartLag is how many LSNs a node may be behind the primary when another one is restarted.
const maxRestartLag = 1 << 20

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

func lostDirectory(id protocol.NodeID) string {
	return fmt.Sprintf("node %s has lost its state directory", id)
}

// credentialFault returns why newer secrets or certificates are not used, "" if there is no fault. The
// node would not start with them.
func credentialFault(c CredentialStatus) string {
	if c.Fault == "" && c.APICertificate != nil {
		return c.APICertificate.Fault
	}
	return c.Fault
}

// reportedRisk returns why no node should be restarted now according to the readiness of the voters, or "".
func reportedRisk(voters []core.Readiness, primary protocol.NodeID) string {
	for _, r := range voters {
		switch id := r.Heartbeat.NodeID; {
		case r.Restart != "":
			return fmt.Sprintf("node %s would not come back: %s", id, r.Restart)
		case r.Storage != "":
			return fmt.Sprintf("node %s stores no entries: %s", id, r.Storage)
		case r.Heartbeat.Role == protocol.RolePrimary && id != primary: // gossip finds a dead primary later than Raft
			return fmt.Sprintf("node %s has not answered since it was primary", id)
		case r.Behind > 0:
			return behindInRaft(r)
		case len(r.Closed) > 0:
			return closedLink(id, r.Closed[0])
		}
	}
	return ""
}

// fitness returns what this node publishes about its files and credentials.
func (n *Node) fitness() core.Fitness {
	c := n.config.withAPICertificate(n.credentials.Status())
	return core.Fitness{Storage: n.logFault(), Restart: restartFault(c, time.Now()), Warnings: credentialWarnings(c)}
}

// restartFault returns why a node with these credentials would not start, or would not reach the others. Open
// connections outlive a certificate.
func restartFault(c CredentialStatus, now time.Time) string {
	switch cert := c.Certificate; {
	case credentialFault(c) != "":
		return "it cannot use its new secrets or certificates"
	case cert != nil && !now.Before(cert.NotAfter):
		return "its certificate has expired; replace it first"
	case cert != nil && !now.Before(cert.CAExpires):
		return "the certificate of its CA has expired; replace it first"
	}
	return ""
}
