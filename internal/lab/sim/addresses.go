package sim

import (
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/aiondb/aiondb-ha/protocol"
)

var errNoAddress = errors.New("the address of the node is not known")

// addressBook has the nodes whose HA address a process knows. Only scripts with Script.Joining use it; in the others,
// the settings of each node list all nodes.
type addressBook struct{ known sync.Map }

func (b *addressBook) learn(ids ...protocol.NodeID) {
	for _, id := range ids {
		b.known.Store(id, true)
	}
}

// locate learns the addresses in Raft's configuration.
func (b *addressBook) locate(members map[protocol.NodeID]string) {
	b.learn(slices.Collect(maps.Keys(members))...)
}

// locate is told every change of Raft's configuration.
func (p *process) locate(members map[protocol.NodeID]string) {
	if !p.c.broken.addressesAtStart {
		p.addresses.locate(members)
	}
}

// canDial reports whether p knows where a service of another node is. The replicated state has the addresses of
// the databases.
func (p *process) canDial(id protocol.NodeID, s service) bool {
	if !p.c.joining || s == databaseService || int(max(p.id, id)) <= p.c.founders || id == p.m.join {
		return true
	}
	_, known := p.addresses.known.Load(id)
	return known
}

// meet exchanges addresses as gossip does, which does not pass on those of dead nodes.
func (p *process) meet(other *process) {
	if p.c.joining {
		p.addresses.learn(append(other.Health.Reachable(), other.id)...)
		other.addresses.learn(append(p.Health.Reachable(), p.id)...)
	}
}
