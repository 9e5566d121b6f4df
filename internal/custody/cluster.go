package custody

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// clusterIDBytes is the length of a cluster's identity before it is encoded.
const clusterIDBytes = 12

// ClusterID derives the identity of a cluster from the random identities of the directories that have begun it.
// Each founder stores those before it takes part, so all agree without a commit. It is empty without founders.
func ClusterID(founders map[protocol.NodeID]string) string {
	if len(founders) == 0 {
		return ""
	}
	var text []byte
	for _, id := range slices.Sorted(maps.Keys(founders)) {
		text = fmt.Appendf(text, "%d=%q\n", id, founders[id])
	}
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:clusterIDBytes])
}

// Strangers reports whether two identities are of different clusters. A new node has none yet.
func Strangers(a, b string) bool { return a != "" && b != "" && a != b }

// Recovery identifies one run of `aiondb-ha recover`. The zero value means that there was none.
type Recovery struct {
	Node  protocol.NodeID `json:"node"`
	At    time.Time       `json:"at"`
	Epoch protocol.Epoch  `json:"epoch"` // all later primaries have a higher one
	Index uint64          `json:"index"` // of Raft's log; all later members have joined at a higher one
	// From is the best position of the nodes that have gone on. It is zero if the operator has chosen a single node.
	From protocol.Position `json:"from,omitzero"`
	// Earlier is the Epoch of the recovery before this one, 0 if there was none.
	Earlier protocol.Epoch `json:"earlier,omitempty"`
}

// After returns r as the successor of previous, whatever the clocks of their nodes show.
func (r Recovery) After(previous Recovery) Recovery {
	r.Earlier = previous.Epoch
	if !r.At.After(previous.At) {
		r.At = previous.At.Add(time.Nanosecond)
	}
	return r
}

// Side is the part of a cluster that a directory belongs to after recoveries.
type Side struct {
	Recovery Recovery
	Since    uint64 // the revision at which the directory became a member
}

// Supersedes reports whether the directories of other must stop when they meet one of s. The later recovery is
// the operator's last word. The clocks decide only which side goes on, not that exactly one does.
func (s Side) Supersedes(other Side) bool {
	a, b := s.Recovery, other.Recovery
	switch {
	case a.Node == protocol.NoNode:
		return false
	case b.Node == protocol.NoNode: // an older version may have joined afterwards, and stores no recovery
		return other.Since < a.Index
	}
	return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.Node, b.Node), cmp.Compare(a.Index, b.Index)) > 0
}

// Mark is how far the state directory of a node has come. Nodes pass the marks of all nodes on to each other.
type Mark struct {
	Since    uint64            `json:"since,omitempty"`   // see Side; a replacement begins with a new mark
	Starts   uint64            `json:"starts,omitempty"`  // how often the directory was started; 0: unknown
	Address  string            `json:"address,omitempty"` // of the HA port at the last start
	Position protocol.Position `json:"position"`          // see Facts.Confirmed
}

// Merge returns what follows from two marks of one node.
func (m Mark) Merge(other Mark) Mark {
	if cmp.Or(cmp.Compare(other.Since, m.Since), cmp.Compare(other.Starts, m.Starts)) > 0 {
		m, other = other, m
	}
	if m.Since == other.Since {
		m.Position = Later(m.Position, other.Position)
	}
	return m
}

// Outdates reports whether a directory with the stored mark is an old copy of the one that m is from.
func (m Mark) Outdates(stored Mark) bool {
	return m.Since == stored.Since && stored.Starts != 0 && m.Starts > stored.Starts
}
