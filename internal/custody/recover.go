package custody

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// View is what one state directory knows of its cluster.
type View struct {
	Side
	Voters  []protocol.NodeID // empty if its version does not say
	Changed uint64            // the revision of the last change of members
	Index   uint64            // of the last entry of Raft's log
	Leader  protocol.NodeID   // that it hears at present
}

// Recoverable returns an error if running nodes know a reason against the recovery of the stopped node id.
// running has the nodes that take part in the same cluster.
func Recoverable(id protocol.NodeID, own View, running map[protocol.NodeID]View) error {
	present := []protocol.NodeID{id}
	for _, node := range slices.Sorted(maps.Keys(running)) {
		switch other := running[node]; {
		case own.Supersedes(other.Side):
		case other.Supersedes(own.Side):
			return fmt.Errorf("node %s was recovered already, at %s, and node %s runs in its cluster. This node may "+
				"have the last copy of some writes: save its database, then empty its directory, and add it with a new ID",
				other.Recovery.Node, other.Recovery.At.Format(time.RFC3339), node)
		case other.Changed > own.Changed, other.Index > own.Index && !slices.Equal(other.Voters, own.Voters):
			return fmt.Errorf("node %s runs, and knows later members than this directory: see `aiondb-ha status` there. "+
				"If that cluster has lost its majority too, stop all its nodes, and recover the one with the highest position",
				node)
		case other.Leader != protocol.NoNode && other.Leader != id:
			return fmt.Errorf("node %s runs, and has node %s as its leader, so there is a majority: start this node as "+
				"usual, and it takes part again", node, other.Leader)
		default:
			present = append(present, node)
		}
	}
	for _, node := range present[1:] {
		voters := running[node].Voters
		votes := slices.DeleteFunc(slices.Clone(voters), func(v protocol.NodeID) bool { return !slices.Contains(present, v) })
		if len(votes) > len(voters)/2 {
			return fmt.Errorf("nodes %s are a majority of the %d voters, which needs no recovery: start this node as "+
				"usual. To give the others up all the same, stop them first", protocol.ListNodes(votes), len(voters))
		}
	}
	return nil
}
