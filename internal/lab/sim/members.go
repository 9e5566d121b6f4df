package sim

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// memberTimeout bounds one change of the voters by a leader. memberPause is the time before
// the next leader is asked.
const (
	memberTimeout = 5 * time.Second
	memberPause   = 50 * time.Millisecond
)

// takeVote takes a node's vote and returns it after a while. take makes the node a
// non-voter, or removes it. Several nodes may be without a vote at the same time.
func (c *cluster) takeVote(f Fault, m *host,
	take func(*raft.Raft, raft.ServerID, uint64, time.Duration) raft.IndexFuture) {
	c.voteless.Add(1)
	if c.diskLost.Load() || c.last(m) || !m.voteless.CompareAndSwap(false, true) {
		c.voteless.Add(-1)
		return
	}
	id := consensus.ServerID(m.id)
	c.faults.Add(1)
	c.ledger.logf("%v (node %d)", f, m.id)
	c.ledger.faultChanged()
	c.tasks.Go(func() {
		// Without an answer the change may still take place, so it is always reverted.
		c.askLeader(memberTimeout, func() bool { return !c.last(m) },
			func(r *raft.Raft, at uint64, timeout time.Duration) raft.IndexFuture { return take(r, id, at, timeout) })
		time.Sleep(f.D)
		c.askLeader(longestFault, func() bool { return true },
			func(r *raft.Raft, at uint64, timeout time.Duration) raft.IndexFuture {
				return r.AddVoter(id, address(m.id), at, timeout)
			})
		c.faults.Add(-1)
		c.voteless.Add(-1)
		m.voteless.Store(false)
		c.ledger.logf("over: %v (node %d)", f, m.id)
		c.ledger.faultChanged()
	})
}

// last reports whether a node is, or could soon be, the only one that has every acknowledged write. The
// product does not remove a primary, which hands over first.
func (c *cluster) last(m *host) bool {
	if c.witness == protocol.NoNode {
		return false
	}
	p, complete := c.primary(), c.complete()
	return p == nil || p.m == m || complete != 0 && complete == 1<<slices.Index(c.members(), m)
}

// askLeader asks the leader for a change of the voters while that is allowed, and repeats it until it
// succeeds, until timeout, or until the run is over.
func (c *cluster) askLeader(timeout time.Duration, allowed func() bool, change consensus.VoterChange) {
	for end := time.Now().Add(timeout); time.Now().Before(end) && !c.over.Load(); time.Sleep(memberPause) {
		for _, p := range c.all() {
			select {
			case <-p.ready:
			default:
				continue
			}
			if p.Consensus.Raft().State() == raft.Leader && allowed() && c.changeVoters(p, change) == nil {
				return
			}
		}
	}
}

func (c *cluster) changeVoters(p *process, change consensus.VoterChange) error {
	ctx, cancel := context.WithTimeout(context.Background(), memberTimeout)
	defer cancel()
	if c.broken.votersUnconfirmed {
		return p.Consensus.ChangeVoters(ctx, p.Consensus.CommittedVoters, change)
	}
	return p.Members.ChangeVoters(ctx, change)
}

// contents is what the disk of a node holds, and what the ledger expects of it.
type contents struct {
	logs     *logstore.Memory
	snap     *snapshot
	floor    *memfs.FS
	wal      wal
	replog   replogFiles
	identity core.Identity
	memo     core.Memo

	promised promise
	epoch    protocol.Epoch
}

// swap gives a node that is down another disk, and returns the contents of its own.
func (c *cluster) swap(id protocol.NodeID, next contents) (before contents) {
	m, l := c.machine(id), c.ledger
	m.mu.Lock()
	defer m.mu.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	before = contents{m.logs, m.snap, m.floor, m.wal, m.replog, m.identity, m.memo, l.promised[id], l.floors[id]}
	m.logs, m.snap, m.floor, m.wal, m.identity = next.logs, next.snap, next.floor, next.wal, next.identity
	m.memo, m.replog = next.memo, next.replog
	l.promised[id], l.floors[id] = next.promised, next.epoch
	return before
}

// copyDisk returns a copy of the disk of a node that is down.
func (c *cluster) copyDisk(id protocol.NodeID) contents {
	disk := c.swap(id, contents{})
	c.swap(id, disk)
	disk.logs, disk.floor = disk.logs.Clone(), disk.floor.CrashClone(memfs.LoseNothing)
	disk.wal = disk.wal.copy(disk.wal.end())
	return disk
}

// wipe empties the disk of a node that is down.
func (c *cluster) wipe(id protocol.NodeID) (before contents) {
	c.machine(id).converted.Store(0)
	return c.swap(id, contents{logs: logstore.NewMemory(), floor: memfs.New(), identity: core.NewIdentity()})
}

// loseDisk ends a node, empties its disk, starts it after a while and has it replaced. No
// other node may be without a vote meanwhile: the remaining voters must be a majority.
func (c *cluster) loseDisk(f Fault, m *host) {
	p := c.running(m.id)
	if p == nil || len(c.machines) < 3 || c.last(m) || !c.diskLost.CompareAndSwap(false, true) {
		return
	}
	if c.voteless.Load() > 0 || !p.ending.CompareAndSwap(false, true) {
		c.diskLost.Store(false)
		return
	}
	c.faults.Add(1)
	c.ledger.logf("%v (node %d)", f, m.id)
	c.tasks.Go(func() {
		p.kill()
		c.wipe(m.id)
		m.wiped.Store(true)
		time.Sleep(f.D)
		c.begin(m)
		c.untilDone(func() bool {
			c.asPrimary(func(ctx context.Context, p *process) error {
				return p.Members.Replace(ctx, m.id, core.MemberOptions{Mark: fsm.Mark{Reason: "its disk was lost"}})
			})
			return c.votes(m.id)
		})
		m.wiped.Store(false)
		c.faults.Add(-1)
		c.diskLost.Store(false)
		c.ledger.logf("over: %v (node %d)", f, m.id)
		c.ledger.faultChanged()
	})
}

// spare returns a host that has never belonged to the cluster, nil if there is none.
func (c *cluster) spare() *host {
	for _, m := range c.machines {
		if !m.member.Load() && !m.removed.Load() {
			return m
		}
	}
	return nil
}

// enlist prepares a spare host for its first start. Its settings name one member, the primary if there is one.
func (c *cluster) enlist(fresh *host) {
	fresh.join = cmp.Or(c.who(Primary), c.members()[0]).id
	fresh.member.Store(true)
}

// add orders the primary to add a node, and reports whether it has accepted that.
func (c *cluster) add(fresh *host, o core.MemberOptions) bool {
	return c.asPrimary(func(ctx context.Context, p *process) error {
		p.addresses.learn(fresh.id) // the command names the address
		return p.Members.Add(ctx, fresh.id, o)
	})
}

// grow adds a new voter.
func (c *cluster) grow(f Fault) {
	fresh := c.spare()
	if fresh == nil {
		return
	}
	c.enlist(fresh)
	c.faults.Add(1)
	c.growing.Add(1)
	c.ledger.logf("%v (node %d)", f, fresh.id)
	c.tasks.Go(func() {
		c.begin(fresh)
		c.untilDone(func() bool {
			c.add(fresh, core.MemberOptions{AcceptRisk: true})
			return c.votes(fresh.id)
		})
		c.growing.Add(-1)
		c.faults.Add(-1)
		c.ledger.logf("over: %v (node %d)", f, fresh.id)
		c.ledger.faultChanged()
	})
}

// swapNodes adds a new node, and removes m for good, in the same way as an operator. As for loseDisk,
// no other node may be without a vote meanwhile.
func (c *cluster) swapNodes(f Fault, m *host) {
	fresh := c.spare()
	if fresh == nil || !m.member.Load() || !c.diskLost.CompareAndSwap(false, true) {
		return
	}
	if c.voteless.Load() > 0 {
		c.diskLost.Store(false)
		return
	}
	c.enlist(fresh)
	c.faults.Add(1)
	c.ledger.logf("%v (node %d for node %d)", f, fresh.id, m.id)
	c.tasks.Go(func() {
		add := func(o core.MemberOptions) bool { return c.add(fresh, o) }
		c.begin(fresh)
		if f.Kind == "replica" {
			c.untilDone(func() bool { return add(core.MemberOptions{AcceptRisk: true, Replica: true}) })
			time.Sleep(f.D)
		}
		c.untilDone(func() bool {
			add(core.MemberOptions{AcceptRisk: true})
			return c.votes(fresh.id)
		})
		time.Sleep(f.D)
		c.untilDone(func() bool {
			return c.asPrimary(func(ctx context.Context, p *process) error {
				return p.Members.Remove(ctx, m.id, core.MemberOptions{AcceptRisk: true})
			})
		})
		m.removed.Store(true)
		m.member.Store(false)
		if p := c.running(m.id); p != nil && p.ending.CompareAndSwap(false, true) {
			p.kill()
		}
		c.faults.Add(-1)
		c.diskLost.Store(false)
		c.ledger.logf("over: %v (node %d for node %d)", f, fresh.id, m.id)
		c.ledger.faultChanged()
	})
}

// drain begins the maintenance of a node, which then hands over, and ends it after a while. It has no
// effect if the node was removed meanwhile.
func (c *cluster) drain(f Fault, m *host) {
	rule := func(write command.KvWrite, err error) bool { // it needs no primary
		ctx, cancel := context.WithTimeout(context.Background(), memberTimeout)
		defer cancel()
		return m.removed.Load() || slices.ContainsFunc(c.awake(), func(p *process) bool {
			return p.Driver.Status().Leading && p.CommitRule(ctx, write, err) == nil
		})
	}
	c.faults.Add(1)
	c.ledger.logf("%v (node %d)", f, m.id)
	c.tasks.Go(func() {
		c.untilDone(func() bool { return rule(fsm.MaintenanceCommand(fsm.NodeMark{NodeID: m.id})) })
		time.Sleep(f.D)
		c.untilDone(func() bool { return rule(fsm.EndMaintenanceCommand(m.id), nil) })
		c.faults.Add(-1)
		c.ledger.logf("over: %v (node %d)", f, m.id)
		c.ledger.faultChanged()
	})
}

// untilDone repeats an order of an operator until it succeeds, or the run is over.
func (c *cluster) untilDone(order func() bool) {
	for !c.over.Load() && !order() {
		time.Sleep(memberPause)
	}
}

// asPrimary gives an order to the primary, and reports whether it has succeeded.
func (c *cluster) asPrimary(order func(context.Context, *process) error) bool {
	p := c.primary()
	if p == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), memberTimeout)
	defer cancel()
	return order(ctx, p) == nil
}

// votes reports whether a node knows that it has a vote. The primary must agree: a node that replaces another may have
// an old snapshot, with the vote of its predecessor.
func (c *cluster) votes(id protocol.NodeID) bool {
	p, primary := c.running(id), c.primary()
	if p == nil || primary == nil {
		return false
	}
	select {
	case <-p.ready:
	default:
		return false
	}
	grants := func(p *process) bool {
		suffrage, listed := p.Consensus.Suffrage(id)
		return listed && suffrage == raft.Voter
	}
	return p.Waiting() == "" && grants(p) && grants(primary)
}
