package sim

import (
	"errors"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// exchangeBound is how long it may take until another node has heard of a position: one round of introductions
// in which a third node does not answer, and one poll of the database.
const exchangeBound = 1700 * time.Millisecond

// foreignDisks returns the disks of a cluster that has lived for longer than any of the operator's.
func foreignDisks(t *testing.T) (disks []contents) {
	t.Helper()
	withCluster(t, 5, func(t *testing.T, s *testCluster, p *process) {
		for range 8 {
			epoch := p.epoch()
			if err := p.Handovers.Switchover(t.Context(), protocol.NoNode); err != nil {
				t.Fatal(err)
			}
			p = s.primaryAfter(epoch, time.Second)
			s.write(p, 20)
			s.settledOn(p)
		}
		time.Sleep(time.Second)
		s.crash(1, 2, 3, 4, 5)
		for _, m := range s.machines {
			disks = append(disks, s.copyDisk(m.id))
		}
	})
	return disks
}

// foreignLog returns a database of one timeline that no simulated cluster has written.
func foreignLog(timeline protocol.Epoch, name uint64, records int) (log wal) {
	for range records {
		log.write(timeline, name)
	}
	return log
}

// alter changes the disk of a node, and leaves it stopped.
func (o *operator) alter(id protocol.NodeID, change func(*contents)) {
	o.kill(id)
	disk := o.copyDisk(id)
	change(&disk)
	o.swap(id, disk)
}

// image returns a copy of the disk of a running node.
func (o *operator) image(id protocol.NodeID) contents {
	p := o.running(id)
	p.m.mu.Lock()
	disk := contents{identity: p.m.identity, memo: p.m.memo}
	p.m.mu.Unlock()
	disk.logs, disk.snap, disk.wal = p.store.Clone(), p.snaps.now(), o.data(id)
	disk.floor = p.floorFS.CrashClone(memfs.LoseNothing)
	return disk
}

// firstStart begins the cluster, sometimes with a database on one node, which dies early.
func (o *operator) firstStart(protocol.NodeID) {
	holders := o.nodes(o.witness)
	if o.rng.IntN(3) > 0 {
		o.boot(o.nodes()...)
		return
	}
	adopted := foreignLog(1, 7, 300)
	o.alter(holders[0], func(d *contents) { d.wal = adopted })
	o.acks = append(o.acks, ack{mark{1, adopted.end(), adopted.sum(adopted.end())}, time.Now()})
	if o.identified && o.coin() {
		o.kept[holders[1]] = foreignLog(1, 8, pick(o, 10, 400))
		o.alter(holders[1], func(d *contents) { d.wal = foreignLog(1, 8, len(o.kept[holders[1]].records)) })
	}
	o.ledger.logf("node %d has a database to adopt", holders[0])
	o.boot(o.nodes()...)
	o.wait(0, 700*time.Millisecond)
	o.kill(holders[0])
	o.wait(0, 2*time.Second)
}

// returns starts a node with its altered disk, often while the primary or all nodes are down. It reports whether
// all nodes were.
func (o *operator) returns(id, primary protocol.NodeID, mend func()) (all bool) {
	switch o.rng.IntN(4) {
	case 0:
		all = true
		o.kill(o.nodes()...)
	case 1, 2:
		o.kill(primary)
	}
	mend()
	o.wait(100*time.Millisecond, 400*time.Millisecond)
	o.boot(append(o.nodes(primary), id)...)
	o.wait(0, 1500*time.Millisecond)
	return all
}

// oldImage sets all or a part of a disk back. Before, writes often depend on that disk.
func (o *operator) oldImage(primary protocol.NodeID) {
	id, mend := o.nodes(o.witness)[0], func() {}
	if others := o.nodes(id, primary, o.witness); o.witness == protocol.NoNode && id != primary && o.rng.IntN(4) > 0 {
		mend = o.cut(primary, others[:(len(o.nodes())-1)/2]...)
	}
	image := o.image(id)
	o.wait(exchangeBound/2, 2*exchangeBound)
	part := pick(o, "disk", "disk", "database", "state directory", "log")
	o.ledger.logf("the %s of node %d goes back", part, id)
	o.alter(id, func(d *contents) {
		switch part {
		case "disk":
			*d = image
		case "database":
			d.wal = image.wal
		case "log":
			d.logs, d.snap = image.logs, image.snap
		default:
			image.wal = d.wal
			*d = image
		}
	})
	stopped := time.Now()
	if part == "disk" || part == "database" {
		o.excuseIfRecent(image.wal)
	}
	if o.returns(id, primary, mend) && part == "disk" {
		o.excuse(unwitnessed, image.wal, stopped.Add(time.Millisecond))
	}
	o.commands(o.rng.IntN(2))
}

// excuseIfRecent excuses what an image lacks, if all of that is younger than exchangeBound.
func (o *operator) excuseIfRecent(image wal) {
	o.mu.Lock()
	recent := true
	for _, a := range o.acks {
		recent = recent && (image.has(a.lsn, a.sum) || time.Since(a.at) < exchangeBound)
	}
	o.mu.Unlock()
	if recent {
		o.excuse(tooRecent, image, time.Now().Add(time.Millisecond))
	}
}

// halfEmptied removes a part of a disk.
func (o *operator) halfEmptied(primary protocol.NodeID) {
	id, part := o.nodes()[0], pick(o, "database", "database", "state directory", "log", "identity", "progress", "floor")
	o.ledger.logf("node %d loses its %s", id, part)
	o.alter(id, func(d *contents) {
		switch floor := d.floor; part {
		case "database":
			d.wal = wal{}
		case "state directory":
			*d = contents{logs: logstore.NewMemory(), floor: memfs.New(), identity: core.NewIdentity(), wal: d.wal}
		case "log":
			d.logs, d.snap = logstore.NewMemory(), nil
		case "identity":
			d.identity = core.NewIdentity()
		case "progress":
			d.memo = core.Memo{}
		default:
			d.floor = memfs.New()
			o.repairs[id] = func() { o.alter(id, func(d *contents) { d.floor = floor }) }
		}
	})
	o.returns(id, primary, func() {})
	o.commands(o.rng.IntN(2))
}

// foreignDisk gives a node the disk of another cluster, or only another database.
func (o *operator) foreignDisk(primary protocol.NodeID) {
	id, whole := o.nodes(o.witness)[0], o.coin()
	o.ledger.logf("node %d gets a foreign database; with its state directory: %v", id, whole)
	timeline := protocol.Epoch(500)
	if o.identified && o.coin() { // without identities, no node can tell such a log from the cluster's
		timeline = o.ledger.newestEpoch()
	}
	o.alter(id, func(d *contents) {
		if d.wal = foreignLog(timeline, 9, pick(o, 3, 900)); whole {
			*d = o.foreign[id-1]
			d.logs, d.floor, d.wal = d.logs.Clone(), d.floor.CrashClone(memfs.LoseNothing), d.wal.copy(d.wal.end())
		}
		o.kept[id], o.ordered[id] = d.wal.copy(d.wal.end()), false
	})
	if whole {
		o.tasks.Go(func() { o.watchStranger(id) })
	}
	o.returns(id, primary, func() {})
	o.commands(o.rng.IntN(2))
}

// watchStranger fails if a node has a leader as long as it has a foreign disk. Raft cannot run on with mixed logs.
func (o *operator) watchStranger(id protocol.NodeID) {
	for m, foreign := o.machine(id), true; foreign && !o.over.Load(); time.Sleep(time.Millisecond) {
		m.mu.Lock()
		foreign = m.identity.ID == o.foreign[id-1].identity.ID
		m.mu.Unlock()
		if p := o.running(id); foreign && p != nil {
			if leader, _ := p.Consensus.Leader(); leader != protocol.NoNode {
				o.fail("node %d has the disk of another cluster, and node %d as its leader", id, leader)
				for _, other := range o.machines {
					o.cut(other.id, p.others()...)
				}
				return
			}
		}
	}
}

// clone starts a copy of a running node at another address, and again while the original is down.
func (o *operator) clone(protocol.NodeID) {
	id := o.nodes()[0]
	d, original := o.image(id), o.machine(id)
	twin := &host{id: id, disk: original.disk, clock: original.clock, elsewhere: "elsewhere",
		logs: d.logs, snap: d.snap, floor: d.floor, identity: d.identity, memo: d.memo, wal: d.wal}
	twin.timeout.Store(original.timeout.Load())
	for range 2 {
		before := o.running(id)
		if err := o.start(twin); !errors.Is(err, core.ErrClone) {
			o.fail("a clone of node %d was started: %v", id, err)
			o.kill(id)
		}
		if before != nil {
			before.kill()
		}
	}
}
