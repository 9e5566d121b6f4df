package sim

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// healingBound is how long the advice may take to make the cluster whole.
	healingBound = 45 * time.Second
	// reluctance is how long the operator waits for a primary before accepting a loss.
	reluctance = 8 * time.Second
)

// heal starts all nodes and follows their advice until the cluster is whole. It returns the primary.
func (o *operator) heal() protocol.NodeID {
	began := time.Now()
	for whole := 0; time.Since(began) < healingBound && len(o.ledger.found()) == 0; {
		o.boot(o.nodes()...)
		since := time.Now()
		time.Sleep(300 * time.Millisecond)
		o.checkKept()
		if p := o.primary(); p == nil || !o.ledger.ackedSince(since) || !o.whole(p) {
			whole = 0
		} else if whole++; whole == 3 {
			return p.id
		}
		desperate := time.Since(began) > reluctance && !o.ledger.ackedSince(time.Now().Add(-reluctance))
		for _, id := range o.nodes() {
			o.follow(id, desperate)
		}
	}
	if len(o.ledger.found()) == 0 {
		for _, id := range o.nodes() {
			o.ledger.logf("node %d says: %s", id, o.advice(id))
		}
		o.describe()
		o.fail("the advice has not made the cluster whole")
	}
	return protocol.NoNode
}

// whole reports whether all nodes vote and have the data of the primary, and no other one is primary.
func (o *operator) whole(primary *process) bool {
	log := o.data(primary.id)
	for _, id := range o.nodes() {
		p, has := o.running(id), o.data(id)
		common := min(has.end(), log.end())
		if p == nil || !o.votes(id) || p.Driver.Status().Primary != primary.id || len(p.Custodian.Troubles()) > 0 ||
			id != o.witness && (common+3 < log.end() || !log.has(common, has.sum(common))) {
			return false
		}
	}
	return len(primary.Members.Pending()) == 0
}

// checkKept checks that the databases which are not the cluster's are untouched.
func (o *operator) checkKept() {
	for id, kept := range o.kept {
		if has := o.data(id); has.end() != kept.end() || !has.has(kept.end(), kept.sum(kept.end())) {
			if delete(o.kept, id); !o.ordered[id] {
				o.fail("the other database on node %d was changed without an order", id)
			}
		}
	}
}

// advice returns what a node prints about itself, and what the others print about it.
func (o *operator) advice(id protocol.NodeID) string {
	p := o.running(id)
	if p == nil {
		return fmt.Sprint(o.refused[id])
	}
	status := p.Driver.Status()
	texts := []string{p.Waiting(), status.Blocked, status.Ineligible}
	for _, other := range o.all() {
		texts = append(texts, other.Custodian.Trouble(id))
		if text := other.Driver.Status().Blocked; strings.Contains(text, "cannot become primary") {
			texts = append(texts, text)
		}
	}
	return strings.Join(texts, " | ")
}

// follow does what the advice about a node says. The operator knows which disks are the wrong ones.
func (o *operator) follow(id protocol.NodeID, desperate bool) {
	text := o.advice(id)
	says := func(words string) bool { return strings.Contains(text, strings.ReplaceAll(words, "#", id.String())) }
	_, foreign := o.kept[id]
	stopped := o.running(id) == nil
	// This operator never wants the other data, so it goes when no node turns out to have the cluster's.
	discard := says("`aiondb-ha node discard #`") || desperate && says("to go on with the data of node #,")
	switch {
	case says(core.ErrRemoved.Error()):
		o.kill(id)
		o.lost[id] = true
	case stopped && errors.Is(o.refused[id], core.ErrFloorLost):
		o.repairs[id]()
	case says("`aiondb-ha node replace #`") && (stopped || says("empty this one")),
		foreign && says("node # belongs to another cluster"):
		o.ledger.logf("node %d gets an empty state directory", id)
		o.kill(id)
		if before := o.wipe(id); !foreign {
			o.alter(id, func(d *contents) { d.wal = before.wal })
		}
		delete(o.kept, id)
	case says("`aiondb-ha node replace #`"):
		o.run("node replace", id)
	case discard && o.identified:
		if foreign || !says("different databases") {
			o.run("node discard", id)
		}
	case discard: // which answers that the files have to be moved
		o.alter(id, func(d *contents) { d.wal = wal{} })
		delete(o.kept, id)
	case says("failover is paused"):
		o.run("resume", id)
	case says("this node is in maintenance"):
		o.run("resume --node", id)
	case says("move the permit with `aiondb-ha failover --to #`"):
		o.run("failover", id)
	case !stopped && o.running(id).Orders.PendingPermit() != nil: // another permit would replace that one
	case desperate && (says("`aiondb-ha failover --to #`") || says("permit a failover")):
		o.run("failover", id)
	case desperate:
		for _, other := range o.nodes() {
			if says(fmt.Sprintf("`aiondb-ha failover --to %s`. Of the nodes that answer", other)) {
				o.run("failover", other)
				break
			}
		}
	}
}
