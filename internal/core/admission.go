package core

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/protocol"
)

// admission decides whether a node without state may take part in a cluster. It returns the
// founders of that cluster, or why the node has to wait.
//
// A new cluster needs all configured nodes, all of them without state. A majority is not
// enough: with the disks of two of three nodes lost and the third node down, they would
// replace what the third one has.
func admission(local protocol.NodeID, own peers.Introduction, others map[protocol.NodeID]peers.Introduction) (
	founders map[protocol.NodeID]string, why string) {
	for _, other := range others {
		if other.Seats[local].Lost.Epoch != 0 {
			return nil, fmt.Sprintf("a recovery has gone on without node %s, and the state directory of this node is empty: "+
				"run `aiondb-ha node replace %[1]s` on another node", local)
		}
	}
	if len(own.Nodes) == 0 {
		return nil, whyNotAdded(local, own, others)
	}
	if len(own.Nodes) == 1 { // settleIdentity has not begun a cluster
		return nil, whyCountedOn(local)
	}
	founders = map[protocol.NodeID]string{local: own.ID}
	var missing []string
	for i := range own.Nodes {
		id := protocol.NodeID(i + 1)
		other, answered := others[id]
		switch {
		case id == local:
		case !answered:
			missing = append(missing, id.String())
		case other.Founders[local] == own.ID && slices.Equal(other.Nodes, own.Nodes):
			return maps.Clone(other.Founders), "" // that node has begun the cluster with this one
		case other.Seats[local].Revision > 0 && other.Seats[local].Identity == "":
			return nil, whyRemoved(own)
		case other.Used():
			return nil, fmt.Sprintf("node %s belongs to a cluster, and the state directory of this node is empty. "+
				"If the directory is lost, run `aiondb-ha node replace %s` on another node. If this node is new, give it an ID "+
				"that no other node has had, and run `aiondb-ha node add %s` on another node", id, local, own.Address)
		case !slices.Equal(other.Nodes, own.Nodes):
			return nil, fmt.Sprintf("node %s has the list of nodes %s, and this node has %s: set the same list on all nodes",
				id, strings.Join(other.Nodes, ","), strings.Join(own.Nodes, ","))
		default:
			founders[id] = other.ID
		}
	}
	if len(missing) > 0 {
		return nil, "a new cluster begins when all its nodes run: no answer from node " + strings.Join(missing, ", ")
	}
	return founders, ""
}

// whyNotAdded returns what a node waits for that is set to join a running cluster. `node add` takes only an ID that the
// cluster has never had.
func whyNotAdded(local protocol.NodeID, own peers.Introduction, others map[protocol.NodeID]peers.Introduction) string {
	seats, member := map[protocol.NodeID]directory.Seat{}, false
	for _, other := range others {
		latest(seats, other.Seats)
		member = member || slices.Contains(other.Listed, local) || other.Founders[local] != ""
	}
	switch last := seats[local]; {
	case len(others) == 0:
		return "no node of the cluster answers"
	case last.Revision > 0 && last.Identity == "":
		return whyRemoved(own)
	case last.Revision > 0 || member:
		return whyCountedOn(local)
	}
	return fmt.Sprintf("it is new: run `aiondb-ha node add %s` on a node of the cluster", own.Address)
}

func whyCountedOn(local protocol.NodeID) string {
	return fmt.Sprintf("a running cluster counts on node %s, and the state directory of this node is empty. "+
		"If the directory is lost, run `aiondb-ha node replace %s` on another node", local, local)
}

func whyRemoved(own peers.Introduction) string {
	return fmt.Sprintf("%v: give it an ID that no other node has had, and run `aiondb-ha node add %s` on another node",
		ErrRemoved, own.Address)
}
