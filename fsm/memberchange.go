package fsm

import (
	"encoding/json"
	"slices"

	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// memberPrefix is followed by the node's ID in 20 digits.
const memberPrefix = ReservedPrefix + "member/"

// MemberChange is the latest order to add a node, to remove it, or to replace its state
// directory. It stays in the state when it has been carried out, so that no node ID is used
// for a second node.
type MemberChange struct {
	NodeID   protocol.NodeID `json:"node_id"`
	Identity string          `json:"identity"` // of the new state directory; "": the node is removed
	Address  string          `json:"address"`  // of the node's HA port
	// Removed means that no earlier directory of this node has a vote. Only then may the new
	// one take part in Raft, and it gets a vote when it has caught up.
	Removed bool `json:"removed"`
	// Replica means that the node follows the cluster without a vote. A later Move overrules that.
	Replica bool `json:"replica,omitempty"`
	// Lost is the epoch of the recovery that has removed the node. Such a node may return under its ID. 0: there is none.
	Lost protocol.Epoch `json:"lost,omitempty"`
	Mark

	// Revision is that of the key in which the change is stored. MemberChanges sets it.
	Revision uint64 `json:"-"`
}

// MemberChanges returns the latest change of every node that had one, by node.
func (s *State) MemberChanges() []MemberChange { return slices.Clone(s.decoded().changes) }

func (s *State) decodeMemberChanges() []MemberChange {
	var all []MemberChange
	for _, e := range s.KVList([]byte(memberPrefix), MaxKVList) {
		var c MemberChange
		if json.Unmarshal(e.Value, &c) == nil {
			c.Revision = e.Revision
			all = append(all, c)
		}
	}
	return all
}

// MemberChangeCommand returns the command that stores a change.
func MemberChangeCommand(c MemberChange) (command.KvWrite, error) {
	return ruleCommand(nodeKey(memberPrefix, c.NodeID), c, c.Reason)
}
