package sim

import (
	"context"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/protocol"
)

// watchedRaft is the driver's view of Raft. It checks that the driver does not use Raft
// before Raft has started ("order").
type watchedRaft struct {
	failover.Consensus
	p *process
}

func (r watchedRaft) runs() bool {
	if r.p.elects.Load() {
		return true
	}
	r.p.c.ledger.violated("order", "the driver of node %d uses Raft before it runs", r.p.id)
	return false
}

func (r watchedRaft) Leadership() <-chan machine.LeadershipChanged {
	r.runs()
	return r.Consensus.Leadership()
}

func (r watchedRaft) Voters() []protocol.NodeID {
	if !r.runs() {
		return nil
	}
	return r.Consensus.Voters()
}

func (r watchedRaft) CommittedVoters() []protocol.NodeID {
	if r.p.c.broken.quorumKept || !r.runs() {
		return nil
	}
	return r.Consensus.CommittedVoters()
}

func (r watchedRaft) Leader() (protocol.NodeID, uint64) {
	if !r.runs() {
		return protocol.NoNode, 0
	}
	return r.Consensus.Leader()
}

func (r watchedRaft) CommitNoop(ctx context.Context) (protocol.Epoch, error) {
	if r.p.c.broken.guardEarly {
		_, term := r.Consensus.Leader()
		_ = r.p.Guard.Open(protocol.Epoch(term))
	}
	epoch, err := r.Consensus.CommitNoop(ctx)
	if err == nil {
		r.p.c.ledger.begun(epoch)
	}
	return epoch, err
}

// CommitFork converts the length of the lease to the clock of the node.
func (r watchedRaft) CommitFork(ctx context.Context, f protocol.Fork) error {
	f.Lease = f.Lease * time.Duration(r.p.permille) / exactRate
	return r.Consensus.CommitFork(ctx, f)
}

// watchedGuard is informed of every change of a guard. It checks that the epoch is on disk
// when the guard opens in it (I2): a crash at that moment must not lose it.
type watchedGuard struct {
	p    *process
	last protocol.Epoch
}

var _ fencing.Mirror = (*watchedGuard)(nil)

// Publish implements fencing.Mirror.
func (g *watchedGuard) Publish(epoch protocol.Epoch, _ time.Duration) {
	if epoch == g.last {
		return
	}
	g.last = epoch
	if epoch == 0 || g.p.isDead() {
		return
	}
	left, err := fencing.OpenFloorOn(floorPath, floorDisk{g.p, g.p.floorFS.CrashClone(memfs.LoseEverything)})
	if err != nil {
		g.p.c.ledger.violated("I2", "the guard of node %d opens in epoch %d, but its floor is unreadable: %v", g.p.id,
			epoch, err)
	} else if floor := left.Current(); floor.Epoch < epoch {
		g.p.c.ledger.violated("I2", "the guard of node %d opens in epoch %d, but its durable floor is %d", g.p.id, epoch,
			floor.Epoch)
	}
}
