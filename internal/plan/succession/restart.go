package succession

import (
	"cmp"
	"fmt"

	"github.com/aiondb/aiondb-ha/protocol"
)

// RestartRisk returns why no node should be restarted now, and the only node to which that applies, if there is one.
// A restart is a short loss of one node. Writes go on if all others can replace it.
func (t Table) RestartRisk() (risk string, of protocol.NodeID) {
	var fault, caveat string
	for _, id := range t.Voters {
		fault, caveat = cmp.Or(fault, t.Nodes[id].Fault), cmp.Or(caveat, t.Nodes[id].Caveat)
	}
	t.Local = t.Primary // the successors are those of the primary, whichever node asks
	others := only(without(t.Voters, t.Primary), func(id protocol.NodeID) bool { return !t.Nodes[id].Witness })
	switch {
	case t.Primary == protocol.NoNode:
		return "there is no primary", protocol.NoNode
	case fault != "":
		return fault, protocol.NoNode
	case len(t.Voters)-1 < t.majority():
		return fmt.Sprintf("writes would stop, because they need %d of %d voters", t.majority(), len(t.Voters)),
			protocol.NoNode
	case caveat != "":
		return caveat, protocol.NoNode
	case t.Paused:
		return "failover is paused", t.Primary
	case len(t.candidates()) > 0 || len(others) == 0:
		return "", protocol.NoNode
	case count(func(id protocol.NodeID) bool { return t.Nodes[id].Maintenance }, others...) == len(others):
		return "all other nodes with data are in maintenance", t.Primary
	}
	return "no other node has every acknowledged write yet", t.Primary
}
