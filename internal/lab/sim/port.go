package sim

import (
	"context"
	"sync/atomic"

	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/protocol"
)

// port compares the identities of clusters, as the HA port does.
type port struct {
	cluster  atomic.Value // a string
	claimant atomic.Value // a string
	twin     func(address string) bool
}

var _ core.Port = (*port)(nil)

// otherClusterError is the answer of a node of another cluster.
type otherClusterError string

func (e otherClusterError) Error() string        { return "a node of cluster " + string(e) }
func (e otherClusterError) OtherCluster() string { return string(e) }

func (p *port) SetCluster(id string) { p.cluster.Store(id) }

// Expected returns false, because no message reaches a simulated node before its Raft runs.
func (p *port) Expected() bool { return false }

func (p *port) Claimant() string {
	cluster, _ := p.claimant.Swap("").(string)
	return cluster
}

// claim notes a message of Raft, which goes only to members, if it is from another cluster.
func (p *port) claim(from *port) {
	if p.accept(from) != nil {
		p.claimant.Store(from.cluster.Load())
	}
}

func (p *port) Twin(_ context.Context, address string) bool { return p.twin != nil && p.twin(address) }

func (p *port) accept(from *port) error {
	own, _ := p.cluster.Load().(string)
	if other, _ := from.cluster.Load().(string); custody.Strangers(own, other) {
		return otherClusterError(own)
	}
	return nil
}

// saveMemo stores the memo on the host's disk.
func (p *process) saveMemo(memo core.Memo) error {
	if err := p.room(); err != nil {
		return err
	}
	p.m.mu.Lock()
	defer p.m.mu.Unlock()
	if p.isDead() { // the host may have another disk by now
		return errDead
	}
	if p.c.broken.positionsForgotten {
		memo.Position = protocol.Position{}
	}
	p.m.memo = memo
	return nil
}
