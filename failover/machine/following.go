package machine

import (
	"fmt"

	"github.com/aiondb/aiondb-ha/health"
	"github.com/aiondb/aiondb-ha/protocol"
)

// primaryKnown makes the database follow the primary that the history names.
func (o *Orchestrator) primaryKnown(p Primary) {
	if p.Epoch > o.previous.Epoch {
		o.previous = Primary{Node: p.Node, Epoch: p.Epoch}
	}
	if p.Epoch == 0 || p.Epoch < o.floor || p.Epoch < o.followed.Epoch {
		return // a replica never follows a primary below its floor
	}
	if p.Node == o.local {
		o.floor = max(o.floor, p.Epoch)
		if o.phase == following && o.followed.Node != protocol.NoNode && o.followed.Epoch < p.Epoch {
			o.demote(Primary{Epoch: p.Epoch}) // its own epoch is over, and there is nobody to follow yet
			o.blocked = whyNoLeader
		}
		return
	}
	if p == o.followed {
		return
	}
	if o.phase != following && o.epoch != 0 && p.Epoch > o.epoch {
		o.floor = max(o.floor, p.Epoch)
		o.overtaken(p.Epoch)
	}
	o.floor = max(o.floor, p.Epoch)
	if p.Node != o.followed.Node || p.Epoch != o.followed.Epoch {
		o.emit(Event{Name: EventNewPrimaryDetected, Epoch: p.Epoch, Node: p.Node,
			Detail: fmt.Sprintf("node %d is primary of epoch %d", p.Node, p.Epoch)})
		o.timesIneligible = 0 // failed promotions still count: every one of them commits a fork, too
		o.memory.Replaced(o.now, p.Node)
		o.followedAlive, o.followedLost = false, false
		if o.phase == following {
			o.account = account{}
		}
	}
	o.demote(p)
	if o.phase == following {
		o.blocked = ""
	}
}

func (o *Orchestrator) primaryHealth(in PrimaryHealth) {
	if o.followed.Node == protocol.NoNode || in.Node != o.followed.Node {
		return
	}
	if in.Established {
		o.failedPromotions = 0
	}
	switch {
	case in.Kind == health.Healthy:
		o.followedAlive = true
		if o.followedLost {
			o.followedLost = false
			if o.phase == following {
				o.account, o.blocked = account{}, ""
			}
			o.emit(Event{Name: EventPrimaryBack, Epoch: o.followed.Epoch, Node: in.Node, Minor: true,
				Detail: fmt.Sprintf("node %d is reachable again", in.Node)})
		}
	case in.Kind == health.Unreachable && o.followedAlive && !o.followedLost:
		o.followedLost = true
		if o.phase == following {
			o.account = account{o.now, o.now}
			o.blocked = fmt.Sprintf("node %d, the primary, is unreachable; %s", in.Node, whyNoLeader)
		}
		o.emit(Event{Name: EventPrimaryLost, Epoch: o.followed.Epoch, Node: in.Node,
			Detail: fmt.Sprintf("node %d, the primary, is unreachable", in.Node)})
	}
}
