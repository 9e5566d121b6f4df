package sim

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/protocol"
)

// order is a command about node id that is given at p.
type order func(ctx context.Context, p *process, id protocol.NodeID) error

func (o *operator) orders() map[string]order {
	return map[string]order{
		"failover": o.permit, "node discard": o.discard, "timing set": o.retime, "snapshot restore": o.restore,
		"switchover": func(ctx context.Context, p *process, id protocol.NodeID) error {
			return p.Handovers.Switchover(ctx, id)
		},
		"pause": func(ctx context.Context, p *process, _ protocol.NodeID) error {
			write, err := fsm.PauseCommand(fsm.Mark{})
			return p.CommitRule(ctx, write, err)
		},
		"resume": func(ctx context.Context, p *process, _ protocol.NodeID) error {
			return p.CommitRule(ctx, fsm.ResumeCommand(), nil)
		},
		"pause --node": func(ctx context.Context, p *process, id protocol.NodeID) error {
			write, err := fsm.MaintenanceCommand(fsm.NodeMark{NodeID: id})
			return p.CommitRule(ctx, write, err)
		},
		"resume --node": func(ctx context.Context, p *process, id protocol.NodeID) error {
			return p.CommitRule(ctx, fsm.EndMaintenanceCommand(id), nil)
		},
		"node add": func(ctx context.Context, p *process, id protocol.NodeID) error {
			return p.Members.Add(ctx, id, core.MemberOptions{})
		},
		"node remove": func(ctx context.Context, p *process, id protocol.NodeID) error {
			return p.Members.Remove(ctx, id, core.MemberOptions{})
		},
		"node replace": func(ctx context.Context, p *process, id protocol.NodeID) error {
			return p.Members.Replace(ctx, id, core.MemberOptions{AcceptRisk: true})
		},
		"timing reset": func(ctx context.Context, p *process, _ protocol.NodeID) error {
			if o.without == 7 {
				return errors.ErrUnsupported
			}
			_, err := p.Timing.Reset(ctx, timingOf(settings.CheckTimeout))
			return err
		},
	}
}

// run gives a command at any node that runs.
func (o *operator) run(name string, id protocol.NodeID) {
	if all := o.all(); len(all) > 0 {
		ctx, cancel := context.WithTimeout(context.Background(), 800*time.Millisecond)
		defer cancel()
		p := pick(o, all...)
		err := o.orders()[name](ctx, p, id)
		o.ledger.logf("at node %d: %s %d: %v", p.id, name, id, err)
	}
}

// commands gives n random commands, some twice, some about nodes that do not exist.
func (o *operator) commands(n int) {
	for range n {
		name := pick(o, append(slices.Sorted(maps.Keys(o.orders())), "failover", "failover")...)
		id := pick(o, append(o.nodes(), pick[protocol.NodeID](o, 0, 1<<63))...)
		for range pick(o, 1, 1, 2) {
			o.run(name, id)
			o.wait(0, 100*time.Millisecond)
		}
	}
}

// meddle gives commands while a node is away. Then the primary often dies, and that node returns.
func (o *operator) meddle(primary protocol.NodeID) {
	away, mend := o.nodes(o.witness)[0], func() {}
	switch o.rng.IntN(4) {
	case 0:
		mend = o.cut(away, o.nodes(away)...)
	case 1, 2:
		o.kill(away)
	}
	o.commands(2)
	o.wait(0, 3500*time.Millisecond)
	o.run(pick(o, "failover", "switchover"), away)
	o.commands(1)
	o.wait(0, time.Second)
	o.returns(away, primary, mend)
	o.commands(1)
}

// permit announces the loss of what the node lacks now. The lease of a deposed primary may still run.
func (o *operator) permit(ctx context.Context, p *process, id protocol.NodeID) (err error) {
	if id == protocol.NoNode || id > protocol.NodeID(len(o.machines)) {
		return p.Orders.Permit(ctx, id, fsm.Mark{})
	}
	seen := o.data(id)
	if o.without == 4 {
		write, invalid := fsm.PermitCommand(fsm.Permit{NodeID: id, After: o.ledger.newestEpoch()})
		err = p.CommitRule(ctx, write, invalid)
	} else {
		err = p.Orders.Permit(ctx, id, fsm.Mark{})
	}
	if !errors.Is(err, fsm.ErrRefused) {
		o.excuse(byPermit, seen, time.Now().Add(lease()))
	}
	return err
}

func (o *operator) discard(ctx context.Context, p *process, id protocol.NodeID) error {
	o.checkKept()
	err := p.Orders.Discard(ctx, id, fsm.Mark{})
	if _, foreign := o.kept[id]; foreign && !errors.Is(err, fsm.ErrRefused) {
		o.ordered[id] = true
	}
	return err
}

func timingOf(timeout time.Duration) fsm.Timing {
	return fsm.Timing{CheckInterval: timeout / 5, CheckTimeout: timeout, ElectionTimeout: timeout * 12 / 5}
}

// retime sets a timeout, which may be shorter than a round trip of a network that stays slow.
func (o *operator) retime(ctx context.Context, p *process, _ protocol.NodeID) error {
	timing := timingOf(pick(o, 10*time.Millisecond, 200*time.Millisecond, 400*time.Millisecond))
	if timing.CheckTimeout < 100*time.Millisecond {
		o.net.distance.Store(int64(10 * time.Millisecond))
	}
	if o.without == 7 {
		write, err := fsm.TimingCommand(timing)
		return p.CommitRule(ctx, write, err)
	}
	return p.Timing.Set(ctx, timing)
}

// restore restores a backup that has a key, and a shard of a node that may not exist.
func (o *operator) restore(ctx context.Context, p *process, id protocol.NodeID) (err error) {
	id, backup := max(id, 1), fsm.NewState()
	for i, c := range []command.Command{command.AddNode{NodeID: id, Address: "db"},
		command.AssignShard{TableID: 1, ShardID: 1, NodeID: id}, command.KvWrite{Key: []byte("k"), Value: []byte("v")}} {
		backup.Apply(uint64(i+1), 1, c)
	}
	var now *fsm.State
	read := func(s *fsm.State) { now = s.Clone() }
	if o.without == 6 {
		p.FSM.Read(read)
		for c := range now.Difference(backup) { //nolint:staticcheck // it leaves out what it cannot restore
			_, failed := p.Propose(ctx, c)
			err = cmp.Or(err, failed)
		}
	} else {
		_, err = p.Restore(ctx, backup)
	}
	if err == nil {
		_, err = p.Read(ctx, fsm.Linearizable, read)
	}
	if err != nil {
		return err
	}
	leaves := slices.ContainsFunc(now.MemberChanges(), func(c fsm.MemberChange) bool { return c.NodeID == id })
	if _, there := now.KVGet([]byte("k")); !there || !leaves && !slices.Equal(now.Shards(), backup.Shards()) {
		o.fail("a restore has succeeded with the shards %v, want %v; its key is there: %v", now.Shards(), backup.Shards(),
			there)
	}
	return nil
}

// recovery recovers a node beside a healthy cluster, or one or two survivors, which may not reach each other.
func (o *operator) recovery(protocol.NodeID) {
	nodes := o.nodes(o.witness)
	if o.coin() {
		o.kill(nodes[0])
		o.wait(500*time.Millisecond, time.Second)
		if o.recoverNode(nodes[0]) {
			o.boot(nodes[0])
			time.Sleep(2 * time.Second)
		}
		return
	}
	o.kill(nodes[0])
	o.wait(0, 500*time.Millisecond)
	o.kill(o.nodes()...)
	mend := o.cut(nodes[0], nodes[1:pick(o, 1, 2)]...)
	for _, id := range nodes[:pick(o, 1, 2)] {
		if o.recoverNode(id) {
			o.excuse(byRecovery, o.data(id), time.Now().Add(time.Hour)) // the other side writes until the two meet
			o.boot(id)
			o.wait(0, 1500*time.Millisecond)
		}
	}
	mend()
	time.Sleep(exchangeBound)
}

// recoverNode runs `recover --yes` for a stopped node, with all that do not answer named as lost.
func (o *operator) recoverNode(id protocol.NodeID) bool {
	_, err := o.recoverHost(id, func(s core.Survey) error {
		views := map[protocol.NodeID]custody.View{}
		for _, p := range o.all() {
			if o.without != 5 && !o.net.isCut(id, p.id) {
				if _, err := s.Ask(context.Background(), direct{p, id}, p.id, views); err != nil {
					return err
				}
			}
		}
		return s.Recoverable(views)
	})
	o.ledger.logf("recover %d: %v", id, err)
	return err == nil
}

// direct is the connection of a command to a running node.
type direct struct {
	to   *process
	from protocol.NodeID
}

func (d direct) Call(ctx context.Context, _ protocol.NodeID, m protocol.Message) (protocol.Message, error) {
	return d.to.answer(ctx, d.from, m)
}
