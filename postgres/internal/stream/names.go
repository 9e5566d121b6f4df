package stream

import (
	"crypto/rand"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/protocol"
)

// MemberPrefix begins the names of the nodes' WAL senders and slots. Many other standbys are called node1.
const MemberPrefix = "aiondb_ha_"

// GateSlot is the slot in synchronized_standby_slots. A primary's node moves it to where the write quorum is.
const GateSlot = MemberPrefix + "quorum"

// uncountedSuffix is appended to the name of a receiver that the primary must not count.
const uncountedSuffix = "_joins"

// receiverName matches the result of NodeName.
var receiverName = regexp.MustCompile(`^node\d+$`)

// NodeName is the name under which a node receives WAL.
func NodeName(id protocol.NodeID) string { return "node" + id.String() }

// MemberName is the name of a node's slot on its primary, and that of its WAL sender behind an Usher.
func MemberName(id protocol.NodeID) string { return MemberPrefix + NodeName(id) }

// Names has the names of the WAL senders that one start of a server counts. The zero value is for a server without a
// Usher, where a sender has the name of its receiver.
//
// A direct stream knows the server only by its address, and may arrive late. So its name is valid for one start, in
// which a server is primary of one epoch at most.
type Names struct{ start string }

// NewNames returns the names for a new start of a server.
func NewNames(usher bool) Names {
	if !usher {
		return Names{}
	}
	return Names{start: strings.ToLower(rand.Text()[:8])}
}

// Direct returns the name of a node's direct stream. It begins and ends like MemberName, so that a pattern in a
// monitoring query matches both.
func (n Names) Direct(id protocol.NodeID) string {
	return MemberName(id) + "_" + n.start + "_" + NodeName(id)
}

// of returns all names of a node.
func (n Names) of(id protocol.NodeID) []string {
	if n.start == "" {
		return []string{NodeName(id)}
	}
	return []string{MemberName(id), n.Direct(id)}
}

// Node returns the node of a quorum whose sender has a name, or NoNode.
func (n Names) Node(q protocol.WriteQuorum, name string) protocol.NodeID {
	for _, id := range q.Nodes {
		if slices.Contains(n.of(id), name) {
			return id
		}
	}
	return protocol.NoNode
}

// Synchronous returns a write quorum as synchronous_standby_names. The primary's own copy is not part of the number.
func (n Names) Synchronous(q protocol.WriteQuorum) string {
	if q.Copies <= 1 {
		return ""
	}
	var names []string
	for _, id := range q.Nodes {
		names = append(names, n.of(id)...)
	}
	return fmt.Sprintf("ANY %d (%s)", q.Copies-1, strings.Join(names, ", "))
}
