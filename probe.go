package ha

import (
	"cmp"
	"fmt"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Probe implements httpapi.Backend.
func (b backend) Probe(name string) api.Probe {
	s := b.Status()
	primary := nodeOrNone("the primary is", s.Primary)
	fault := databaseFault(s.NodeID, s.Condition)
	epoch, open := b.Guard().Epoch()
	leased := open && b.Guard().Check(epoch) == nil
	switch name {
	case api.ProbePrimary:
		if leased && s.Role == protocol.RolePrimary { // the guard opens before the database is promoted
			return api.Probe{OK: fault == "", Reason: cmp.Or(fault, fmt.Sprintf("primary of epoch %d", epoch))}
		}
		return api.Probe{Reason: primary}
	case api.ProbeReplica:
		follows := s.Role == protocol.RoleReplica && s.Primary != protocol.NoNode && s.Primary != s.NodeID
		return api.Probe{OK: follows && fault == "", Reason: cmp.Or(fault, primary)}
	case api.ProbeLeader:
		return api.Probe{OK: s.Leader == s.NodeID, Reason: nodeOrNone("the Raft leader is", s.Leader)}
	case api.ProbeReady:
		if why := cmp.Or(s.Halted, b.core.Disk.Full(), b.logFault(), fault); why != "" {
			return api.Probe{Reason: why}
		}
		if s.Primary == s.NodeID && !leased {
			return api.Probe{Reason: "this primary has no valid lease, so it refuses clients"}
		}
		return api.Probe{OK: s.Leader != protocol.NoNode && s.Primary != protocol.NoNode, Reason: primary}
	case api.ProbeHealth:
		return api.Probe{OK: s.Halted == "", Reason: s.Halted}
	}
	return api.Probe{Reason: "unknown probe"}
}

func nodeOrNone(what string, id protocol.NodeID) string {
	if id == protocol.NoNode {
		return what + " unknown"
	}
	return fmt.Sprintf("%s node %s", what, id)
}
