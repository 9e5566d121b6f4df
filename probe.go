package ha

import (
	"cmp"
	"fmt"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Probe returns the answer of a probe such as api.ProbeReady, for a program that has health checks of its own. It is
// cheap enough for any rate.
func (n *Node) Probe(name string) api.Probe { return backend{n}.Probe(name) }

// Probe implements httpapi.Backend. Anybody may ask, at any rate, so it does not build the node's whole Status.
func (b backend) Probe(name string) api.Probe {
	if err := b.core.Consensus.Err(); err != nil {
		return api.Probe{Reason: err.Error()}
	}
	s, self := b.core.Driver.Status(), b.config.NodeID
	leader, _ := b.core.Consensus.Leader()
	halted := ""
	if err := b.core.FSM.Halted(); err != nil {
		halted = err.Error()
	}
	primary := nodeOrNone("the primary is", s.Primary)
	fault := findings.DatabaseFault(self, b.condition())
	epoch, open := b.Guard().Epoch()
	leased := open && b.Guard().Check(epoch) == nil
	switch name {
	case api.ProbePrimary:
		if leased && s.Role == protocol.RolePrimary { // the guard opens before the database is promoted
			return api.Probe{OK: fault == "", Reason: cmp.Or(fault, fmt.Sprintf("primary of epoch %d", epoch))}
		}
		return api.Probe{Reason: primary}
	case api.ProbeReplica:
		follows := s.Role == protocol.RoleReplica && s.Primary != protocol.NoNode && s.Primary != self
		return api.Probe{OK: follows && fault == "", Reason: cmp.Or(fault, primary)}
	case api.ProbeLeader:
		return api.Probe{OK: leader == self, Reason: nodeOrNone("the Raft leader is", leader)}
	case api.ProbeReady:
		if why := cmp.Or(halted, b.core.Disk.Full(), b.logFault(), fault); why != "" {
			return api.Probe{Reason: why}
		}
		if s.Primary == self && !leased {
			return api.Probe{Reason: "this primary has no valid lease, so it refuses clients"}
		}
		return api.Probe{OK: leader != protocol.NoNode && s.Primary != protocol.NoNode, Reason: primary}
	case api.ProbeHealth:
		return api.Probe{OK: halted == "", Reason: halted}
	}
	return api.Probe{Reason: "unknown probe"}
}

func nodeOrNone(what string, id protocol.NodeID) string {
	if id == protocol.NoNode {
		return what + " unknown"
	}
	return fmt.Sprintf("%s node %s", what, id)
}
