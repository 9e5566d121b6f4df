package ha

import (
	"fmt"
	"time"
)

// diskFault returns why the database of this node does not serve with the disk that it has, "" if it does.
func (n *Node) diskFault() string {
	if n.core.Custodian.Trouble(n.config.NodeID) == "" && !n.core.Custodian.HasAnotherDatabase() {
		return ""
	}
	return "it does not have the data of the cluster"
}

// permitWarning describes a permit to lose data that no promotion has used yet, "" if there is none.
func (n *Node) permitWarning() string {
	p := n.core.Custodian.PendingPermit()
	if p == nil || p.Lossless {
		return ""
	}
	text := fmt.Sprintf("a permit lets node %s become primary, and accepts the loss of the writes after %v",
		p.NodeID, p.Position)
	if !p.Expires.IsZero() {
		text += "; it lapses at " + p.Expires.Format(time.RFC3339)
	}
	return text
}
