package ha

import (
	"fmt"
	"time"
)

// permitWarning describes a permit to lose data that no promotion has used yet, "" if there is none.
func (n *Node) permitWarning() string {
	p := n.core.Orders.PendingPermit()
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
