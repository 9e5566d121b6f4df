package sim

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

// who returns the host selected by w, nil if there is none.
func (c *cluster) who(w Who) *host {
	switch w {
	case Primary:
		if p := c.primary(); p != nil {
			return p.m
		}
		return nil
	case Follower, Other:
		var found *host
		primary := c.primary()
		for _, p := range c.all() {
			if p != primary && (found == nil || w == Other) {
				found = p.m
			}
		}
		return found
	}
	if id, members := w.id(), c.members(); id != protocol.NoNode && int(id) <= len(members) {
		return members[id-1]
	}
	return nil
}

// inject injects a fault. It does not wait for its end.
func (c *cluster) inject(f Fault) {
	m, other := c.who(f.A), c.who(f.B)
	if f.changesLinks() {
		c.changeLinks(f, m, other)
		return
	}
	if f.Kind == "rough" {
		r := roughness{f.N, f.M, f.D}
		c.fault(f, f.E, func() { c.net.roughen(r, 1) }, func() { c.net.roughen(r, -1) })
		return
	}
	switch f.Kind {
	case "switch":
		c.switchover(f)
		return
	case "grow":
		c.grow(f)
		return
	case "timing":
		c.fault(f, f.D, func() { c.setTiming(time.Duration(f.N) * time.Millisecond) },
			func() { c.setTiming(c.timeout) })
		return
	}
	victims := []*host{m}
	if f.Kind == "split" {
		victims = append(victims, other)
	}
	if m == nil || f.permanent() && !c.afflict(victims...) {
		return
	}
	switch f.Kind {
	case "crash":
		c.down(f, m, (*process).kill)
	case "stop":
		c.down(f, m, (*process).stop)
	case "pause":
		p := c.running(m.id)
		if p == nil || !p.pause() {
			return
		}
		c.lasting(f, f.D, func() {}, func() {
			if !p.isDead() {
				c.ledger.resumed(p)
			}
			p.resume()
		})
	case "isolate":
		c.cutting(f, func(a, b protocol.NodeID) bool { return a == m.id || b == m.id })
	case "cut":
		if other != nil {
			c.cutting(f, func(a, b protocol.NodeID) bool { return a == m.id && b == other.id || a == other.id && b == m.id })
		}
	case "cutone":
		if other != nil {
			c.cutting(f, func(a, b protocol.NodeID) bool { return a == m.id && b == other.id })
		}
	case "split":
		if other != nil {
			in := func(id protocol.NodeID) bool { return id == m.id || id == other.id }
			c.cutting(f, func(a, b protocol.NodeID) bool { return in(a) != in(b) })
		}
	case "deaf", "mute":
		b := barrier{m.id, service(f.N) % services, f.Kind == "deaf"}
		c.fault(f, f.D, func() { c.net.block(b, 1) }, func() { c.net.block(b, -1) })
	case "lag":
		c.fault(f, f.E, func() { c.net.slowBy(m.id, f.D) }, func() { c.net.slowBy(m.id, -f.D) })
	case "full":
		volumes := [][]*volume{{&m.stateVolume}, {&m.dataVolume}, {&m.stateVolume, &m.dataVolume}}[f.N%3]
		c.promotionFault(f, m, func(by int32) {
			for _, v := range volumes {
				v.fillers.Add(by)
			}
		})
	case "backlog":
		c.promotionFault(f, m, func(by int32) { m.backlog.Add(int64(by) * int64(f.D)) })
	case "nostart":
		c.promotionFault(f, m, func(by int32) { m.unstartable.Add(by) })
	case "slow":
		c.fault(f, f.E, func() { m.disk.slowBy(f.D) }, func() { m.disk.slowBy(-f.D) })
	case "stick":
		c.fault(f, f.D, m.disk.stick, m.disk.release)
	case "ail":
		if c.replog { // only the model has ailments
			return
		}
		ailment := ailments[f.N%len(ailments)]
		begin, end := func() { m.ailment.Store(ailment) }, func() { m.ailment.Store(0) }
		if p := c.running(m.id); ailment == restarting && p != nil {
			begin = func() { m.ailment.Store(ailment); p.db.restart() }
		}
		if ailment == deafInDemote { // the node may be elected, and notices only after a while
			c.fault(f, f.D, begin, end)
			return
		}
		c.lasting(f, f.D, begin, end)
	case "drift":
		right := m.clock.rate()
		c.fault(f, f.D, func() { m.clock.set(int64(f.N)) }, func() { m.clock.set(right) })
	case "retime":
		restart := func(timeout time.Duration) {
			m.timeout.Store(int64(timeout))
			c.down(Fault{Kind: f.Kind}, m, func(p *process) {
				p.kill()
				m.forgetTiming()
			})
		}
		c.fault(f, f.D, func() { restart(time.Duration(f.N) * time.Millisecond) },
			func() { restart(c.timeout) })
	case "demote":
		c.takeVote(f, m, (*raft.Raft).DemoteVoter)
	case "remove":
		c.takeVote(f, m, (*raft.Raft).RemoveServer)
	case "wipe":
		c.loseDisk(f, m)
	case "swap", "replica":
		c.swapNodes(f, m)
	case "drain":
		c.drain(f, m)
	case "rogue":
		if p := c.running(m.id); p != nil && other != nil && other != m {
			c.ledger.logf("%v", f)
			c.tasks.Go(func() {
				request := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax,
					ID: []byte(consensus.ServerID(m.id))}}
				_ = p.wire.TimeoutNow(consensus.ServerID(other.id), "", request, &raft.TimeoutNowResponse{})
			})
		}
	}
}

// fault begins a fault that may stop the whole cluster, and ends it after d.
func (c *cluster) fault(f Fault, d time.Duration, begin, end func()) {
	c.lasting(f, d, func() { c.faults.Add(1); begin() }, func() { end(); c.faults.Add(-1) })
}

// lasting begins a fault and ends it after d.
func (c *cluster) lasting(f Fault, d time.Duration, begin, end func()) {
	c.ledger.logf("%v", f)
	c.ledger.faultChanged()
	begin()
	c.tasks.Go(func() {
		c.outlast(d)
		end()
		c.ledger.logf("over: %v", f)
		c.ledger.faultChanged()
	})
}

// down ends a process, unless another fault has done that, and starts a new one later.
func (c *cluster) down(f Fault, m *host, end func(*process)) {
	p := c.running(m.id)
	if p == nil || !p.ending.CompareAndSwap(false, true) {
		return
	}
	c.ledger.logf("%v (node %d)", f, m.id)
	c.service.note(func(s *Service, now time.Duration) { s.Downs = append(s.Downs, Down{now, m.id}) })
	c.tasks.Go(func() {
		end(p)
		c.outlast(f.D)
		c.begin(m)
	})
}

// begin starts a node, and tries again if that fails.
func (c *cluster) begin(m *host) {
	for !c.over.Load() && !m.removed.Load() {
		err := c.start(m)
		if err == nil {
			return
		}
		c.ledger.logf("node %d does not start: %v", m.id, err)
		if p := c.running(m.id); p != nil {
			p.kill()
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// cutting cuts the chosen directions.
func (c *cluster) cutting(f Fault, chosen func(from, to protocol.NodeID) bool) {
	var ways [][2]protocol.NodeID
	for _, a := range c.machines {
		for _, b := range c.machines {
			if a != b && chosen(a.id, b.id) {
				ways = append(ways, [2]protocol.NodeID{a.id, b.id})
			}
		}
	}
	change := func(by int) {
		for _, w := range ways {
			c.net.way(w[0], w[1], by)
		}
		c.ledger.faultChanged()
	}
	c.ledger.logf("%v: %v", f, ways)
	change(1)
	c.tasks.Go(func() {
		c.outlast(f.D)
		change(-1)
		c.ledger.logf("over: %v", f)
	})
}

// setTiming commits a health check timeout. It tries until that succeeds, and does not wait.
func (c *cluster) setTiming(timeout time.Duration) {
	s := c.settingsFor(timeout)
	write, err := fsm.TimingCommand(fsm.Timing{CheckInterval: s.CheckInterval, CheckTimeout: s.CheckTimeout,
		ElectionTimeout: s.ElectionTimeout})
	order := c.timings.Add(1)
	c.tasks.Go(func() {
		c.retiming <- struct{}{} // otherwise the start of a short fault can be committed after its end
		defer func() { <-c.retiming }()
		for !c.over.Load() && c.timings.Load() == order {
			for _, p := range c.all() {
				ctx, cancel := context.WithTimeout(context.Background(), c.patience(time.Second))
				done := p.CommitRule(ctx, write, err)
				cancel()
				if done == nil || c.timings.Load() != order {
					return
				}
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}

func (c *cluster) switchover(f Fault) {
	p := c.primary()
	if p == nil {
		return
	}
	to := protocol.NoNode
	if m := c.who(f.A); m != nil {
		to = m.id
	}
	if to == p.id {
		return
	}
	c.ledger.logf("%v: from node %d", f, p.id)
	c.ledger.faultChanged()
	c.tasks.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		err := p.Driver.Switchover(ctx, to)
		c.ledger.logf("the switchover to %d: %v", to, err)
	})
}
