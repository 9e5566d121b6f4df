package sim

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/protocol"
)

// operation is a way to begin an operation of a kind.
type operation struct {
	name    string
	kind    ops.Kind
	prepare func(*pair) attempt
}

// attempt is a command, and what has to become true if it is accepted. ended is nil if its return says all.
type attempt struct {
	command func(ctx context.Context, at *process) error
	ended   func(primary *process) bool
}

var operations = []operation{
	{"add", ops.Vote, (*pair).addNode}, {"remove", ops.Members, (*pair).removeNode},
	{"replace", ops.Members, (*pair).replaceNode}, {"move", ops.Move, (*pair).move},
	{"upgrade", ops.Upgrade, (*pair).upgrade}, {"switched", ops.Switched, (*pair).upgrade},
	{"timing", ops.Timing, (*pair).setTiming}, {"reset", ops.TimingReset, (*pair).resetTiming},
	{"recover", ops.Recovery, (*pair).recover}, {"pause", ops.Pause, (*pair).pause},
	{"switchover", ops.Switchover, (*pair).switchover}, {"priority", ops.Handover, (*pair).prefer},
	{"restart", ops.NodeRestart, (*pair).restartNode}, {"server", ops.ServerRestart, (*pair).restartServer},
	{"recopy", ops.Recopy, (*pair).recopy},
}

var atRisk = core.MemberOptions{AcceptRisk: true}

// voter returns any voter, with or without the leader among the choices.
func (p *pair) voter(mayLead bool) protocol.NodeID {
	at := p.newest()
	leader, _ := at.Consensus.Leader()
	all := at.Consensus.Voters()
	if !mayLead && len(all) > 1 {
		all = slices.DeleteFunc(all, func(id protocol.NodeID) bool { return id == leader })
	}
	return all[p.rng.IntN(len(all))]
}

// votersContested reports whether both operations say who votes. The later order decides then.
func (p *pair) votersContested() bool { return p.meets(ops.Members, ops.Vote, ops.Move) > 1 }

func (p *pair) addNode() attempt {
	id := p.spares[0]
	p.spares = p.spares[1:]
	p.boot(id)
	return attempt{func(ctx context.Context, at *process) error { return at.Members.Add(ctx, id, atRisk) },
		func(*process) bool { return p.votes(id) || p.meets(ops.Move, ops.Members) > 0 }}
}

func (p *pair) removeNode() attempt {
	id := p.voter(true)
	return attempt{func(ctx context.Context, at *process) error { return at.Members.Remove(ctx, id, atRisk) },
		func(primary *process) bool { _, listed := primary.Consensus.Suffrage(id); return !listed }}
}

// replaceNode empties the disk of a voter. While other voters come and go, that could be one of too few copies, so it
// takes the non-voter then.
func (p *pair) replaceNode() attempt {
	id := p.voter(false)
	if p.meets(ops.Members, ops.Move, ops.Recovery) > 0 {
		id = 4
	}
	at := p.newest()
	knowsVoters := p.lost.Load() == 0 && at.FSM.Applied() >= p.pledged.Load() // see TestRecoveredVoterLosesItsDisk
	if p.meets(ops.Recovery) == 0 || knowsVoters && len(at.Consensus.Voters()) > 2 {
		p.last[id].kill()
		p.wipe(id)
		p.boot(id)
		p.crashed = true
	}
	return attempt{func(ctx context.Context, at *process) error { return at.Members.Replace(ctx, id, atRisk) },
		func(*process) bool { return p.votes(id) || p.votersContested() }}
}

func (p *pair) move() attempt {
	leaves := p.voter(true)
	goal := slices.DeleteFunc([]protocol.NodeID{1, 2, 3, 4}, func(id protocol.NodeID) bool { return id == leaves })
	return attempt{func(ctx context.Context, at *process) error { return at.Members.Move(ctx, goal, atRisk) },
		func(primary *process) bool {
			return slices.Equal(primary.Consensus.Voters(), goal) || p.votersContested()
		}}
}

// upgrade may go back for a crash, for what overrides it, and for a primacy that was ending when it was ordered.
func (p *pair) upgrade() attempt {
	const version = 18
	second := len(p.begun) > 0
	return attempt{func(ctx context.Context, at *process) error {
		_, err := at.Upgrades.Begin(ctx, upgrade.Request{Version: version})
		return err
	}, func(primary *process) bool {
		o, has := primary.Upgrades.Last(), primary.m.version.Load()
		excused := p.crashed || p.meets(ops.TimingReset) > 0 || second || p.begun[1].unaware
		return o.Phase == upgrade.Done && has == version ||
			o.Phase == upgrade.WentBack && o.Failure != "" && has == 0 && excused
	}}
}

func (p *pair) retime(order func(context.Context, *process, fsm.Timing) error) attempt {
	timeout := []time.Duration{200 * ms, 300 * ms, 400 * ms}[p.rng.IntN(3)]
	return attempt{func(ctx context.Context, at *process) error { return order(ctx, at, timingOf(timeout)) },
		func(primary *process) bool {
			return primary.Timing.Settings().CheckTimeout == timeout || p.meets(ops.Timing, ops.TimingReset) > 1
		}}
}

func (p *pair) setTiming() attempt {
	return p.retime(func(ctx context.Context, at *process, t fsm.Timing) error { return at.Timing.Set(ctx, t) })
}

func (p *pair) resetTiming() attempt {
	return p.retime(func(ctx context.Context, at *process, t fsm.Timing) error {
		_, err := at.Timing.Reset(ctx, t)
		return err
	})
}

// recover loses two of the first voters, and repeats the command as its errors advise. Then they return.
func (p *pair) recover() attempt {
	if stays := protocol.NodeID(1 + p.rng.IntN(len(firstSite))); p.meets(ops.Recovery) == 0 {
		for _, id := range firstSite {
			if q := p.last[id]; id != stays && q != nil {
				p.lost.Or(1 << id)
				q.kill()
			}
		}
		p.until(time.Second, func() bool { return false }) // until the others have noticed
	}
	var done core.Recovered
	return attempt{func(_ context.Context, at *process) (err error) {
		defer p.lost.Store(0)
		for range 10 {
			if done, err = at.Recoverer.Recover(context.Background(), core.RecoveryOrder{}); err == nil {
				done, err = at.Recoverer.Recover(context.Background(),
					core.RecoveryOrder{Confirm: true, Lost: done.Lost, Mark: at.Mark("")})
			}
			p.pledged.Store(max(p.pledged.Load(), done.Pledge.Index))
			p.ledger.logf("recover at node %d: %v", at.id, err)
			if err == nil && !at.isDead() || p.primary() != nil {
				break
			}
			time.Sleep(time.Second)
			at = cmp.Or(p.running(4), at)
			<-at.started
		}
		return err
	}, func(primary *process) bool { return primary.epoch() > done.Pledge.Epoch || p.meets(ops.Recovery) > 1 }}
}

func (p *pair) pause() attempt {
	return attempt{command: func(ctx context.Context, at *process) error { return at.Pause(ctx, at.Mark("")) }}
}

func (p *pair) switchover() attempt {
	return attempt{command: func(ctx context.Context, at *process) error {
		return at.Handovers.Switchover(ctx, protocol.NoNode)
	}}
}

// prefer restarts a voter with a higher priority, so that the cluster hands over by itself.
func (p *pair) prefer() attempt {
	p.favorite = cmp.Or(p.favorite, p.voter(false))
	id := p.favorite
	if q := p.running(id); q != nil {
		q.kill()
		p.crashed = true
	}
	return attempt{func(context.Context, *process) error { return nil },
		func(primary *process) bool { return primary.id == id || !p.votes(id) }}
}

func (p *pair) restartNode() attempt {
	return attempt{command: func(_ context.Context, at *process) error {
		err := at.operations().Start(ops.NodeRestart)
		if err == nil {
			at.stop()
		}
		return err
	}}
}

func (p *pair) restartServer() attempt {
	return attempt{command: func(ctx context.Context, at *process) error {
		db := cmp.Or(p.primary(), at).db
		db.mu.Lock()
		promotion := db.promotion
		db.mu.Unlock()
		if promotion == nil {
			return errNotPrimary
		}
		return promotion.Restart(ctx)
	}}
}

// recopy takes the database of a replica away for a while. It keeps its log, as the old data stays during a copy.
func (p *pair) recopy() attempt {
	return attempt{command: func(_ context.Context, at *process) error {
		if err := at.operations().Start(ops.Recopy); err != nil {
			return err
		} else if at.Driver.Status().Role == protocol.RolePrimary {
			return errors.New("this node is primary")
		}
		at.m.ailment.Store(recovering)
		defer at.m.ailment.Store(0)
		return at.sleep(time.Second)
	}}
}
