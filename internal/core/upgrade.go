package core

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/protocol"
)

// upgradeKind returns the operation that an order is, or that its remaining tasks belong to.
func upgradeKind(o upgrade.Order) ops.Kind {
	if o.Replaces() {
		return ops.Switched
	}
	return ops.Upgrade
}

// heldByUpgrade returns an error if no node may become primary in a state.
func heldByUpgrade(s *fsm.State) error {
	if o := metadata.LastUpgrade(s); o.HoldsElections() {
		return fmt.Errorf("no node becomes primary while the data is converted to version %d: `aiondb-ha postgres upgrade` "+
			"shows the progress, and --cancel goes back", o.Version)
	}
	return nil
}

// Upgrades stores the orders to upgrade the database, and carries out what upgrade.View decides. It is safe for
// concurrent use.
type Upgrades struct {
	local      protocol.NodeID
	log        hclog.Logger
	life       upkeep.Life
	fsm        *fsm.FSM
	raft       *consensus.Consensus
	driver     *failover.Driver
	cluster    *metadata.Cluster
	calls      *peers.Caller
	peers      *peers.Tracker
	leader     *route.Router
	proposer   *route.Proposer
	operations *operations
	handovers  *Handovers

	db upgrade.Engine // nil: the database cannot be upgraded

	last   upkeep.Shared[*upgradeJob] // for halt
	sealed upkeep.Shared[bool]        // the database is stopped until a later task, which needs a majority

	// Owned by keep:
	started time.Time // when the state was first known to be current
	about   orderKey  // the order that the rest is about
	job     *upgradeJob
	did     upgrade.Task
	backoff time.Duration
	retryAt time.Time
	resume  context.CancelFunc // ends the pause of this node's clients; nil: there is none
	running sync.WaitGroup
}

// orderKey identifies an order. The ID is not enough, because a recovery can restore an older version of the order.
type orderKey struct{ id, recovery uint64 }

func orderKeyIn(s *fsm.State) orderKey {
	return orderKey{metadata.LastUpgrade(s).ID, s.KVRevision([]byte(metadata.RecoveryKey))}
}

// upgradeJob is a task that runs, or whose outcome is not committed yet.
type upgradeJob struct {
	task   upgrade.Task
	cancel context.CancelFunc
	done   chan struct{}
	result upgrade.Result
	err    error
}

// Last returns the last order as far as this node knows it, zero if there was none.
func (u *Upgrades) Last() upgrade.Order { return metadata.LastUpgrade(u.cluster.State()) }

// Begin stores an order, and returns it. If the same one is under way or done, it returns that.
func (u *Upgrades) Begin(ctx context.Context, r upgrade.Request) (upgrade.Order, error) {
	return u.order(ctx, func(s *fsm.State) (upgrade.Order, error) {
		v := u.view(s, 0)
		o, err := v.Accept(r)
		if err != nil && len(v.Silent) > 0 { // a node may have started since the last question
			u.peers.AskAll(u.life, u.calls.Distance().Answer())
			v = u.view(s, 0)
			o, err = v.Accept(r)
		}
		switch older := u.peers.Snapshot().Lacks(metadata.UpgradeGate, u.cluster.Listed()); {
		case u.db == nil:
			return o, errors.New("this node has no database that it can upgrade: ask a node that runs PostgreSQL")
		case err != nil || o.ID == v.ID:
		case older != protocol.NoNode:
			return o, fmt.Errorf("node %s may not know this order: start it, and upgrade its aiondb-ha if that is older", older)
		default:
			err = u.operations.runningIn(s).Start(ops.Upgrade)
		}
		return o, err
	})
}

// Cancel takes the order back, unless it is past the point of no return.
func (u *Upgrades) Cancel(ctx context.Context) (upgrade.Order, error) {
	return u.order(ctx, func(s *fsm.State) (upgrade.Order, error) {
		return upgrade.View{Order: metadata.LastUpgrade(s)}.Cancel()
	})
}

// order commits what decide makes of the latest state. It asks again if a node has reported meanwhile.
func (u *Upgrades) order(ctx context.Context, decide func(*fsm.State) (upgrade.Order, error)) (upgrade.Order, error) {
	ctx, cancel := u.calls.Bounded(ctx)
	defer cancel()
	for {
		s, err := u.leader.Latest(ctx)
		if err != nil {
			return upgrade.Order{}, err
		}
		o, err := decide(s)
		if err != nil {
			return o, route.Refuse("%s", err)
		}
		if err := u.commit(ctx, s, o); !errors.As(err, new(*fsm.RevisionError)) {
			return o, err
		}
	}
}

// commit replaces the order of a state, unless it has changed since, and waits until this node has applied that.
func (u *Upgrades) commit(ctx context.Context, s *fsm.State, o upgrade.Order) error {
	write, err := metadata.Command(metadata.UpgradeKey, o)
	if err != nil {
		return err
	}
	ctx, cancel := u.calls.Bounded(ctx)
	defer cancel()
	before, revision := metadata.LastUpgrade(s).Phase, s.KVRevision(write.Key)
	if o.HoldsElections() && before != o.Phase {
		return u.proposer.CommitHere(ctx, write, route.Entry{Holds: func(now *fsm.State) error {
			if _, term := u.raft.Leader(); !o.MayCommit(before, term) {
				return fmt.Errorf("epoch %d is over", o.Epoch)
			}
			return route.HasRevision(write.Key, revision)(now)
		}})
	}
	result, err := u.proposer.Propose(ctx, write, &revision)
	if err != nil {
		return err
	}
	return u.fsm.Wait(ctx, result.Index)
}

// view observes the cluster. A node counts as silent when it has not answered for patience.
func (u *Upgrades) view(s *fsm.State, patience time.Duration) upgrade.View {
	leader, _ := u.raft.Leader()
	rules, others := u.cluster.Rules(), u.peers.Snapshot()
	v := upgrade.View{Order: metadata.LastUpgrade(s), Local: u.local, Leads: leader == u.local, Last: metadata.LastFork(s),
		Established: s.Established(), Paused: rules.Paused, Drained: rules.Maintenance}
	v.Serves = u.serves(v.Last.Epoch)
	v.Quorum = rules.WriteQuorum(v.Last.NodeID, u.raft.Voters())
	if d := metadata.Facts(s, metadata.AllEpochs, time.Now()).Database; d != nil {
		v.Database = d.ID
	}
	for _, id := range u.cluster.Listed() {
		if slices.Contains(rules.Witnesses, id) {
			continue
		}
		if v.Members = append(v.Members, id); id == v.Local {
			continue
		}
		c := others.Of(id)
		emptied := c.Introduction.ID != "" && !c.Introduction.Joined // it answers, but learns of no order
		if emptied || c.Silent && time.Since(c.Answered) >= patience {
			v.Silent = append(v.Silent, id)
		}
		if r, known := others.Report(id); !known || r.Obstacle != "" && !r.CoolsDown {
			v.Unready = append(v.Unready, id)
		}
	}
	return v
}

// keep carries out the orders until the node closes.
func (u *Upgrades) keep() {
	defer u.running.Wait()
	var rested uint64 // the revision of an order that needs nothing more of this node
	for interval := pace.Poll; u.db != nil && u.life.Tick(interval); {
		interval = pace.Poll
		if revision := u.cluster.State().KVRevision([]byte(metadata.UpgradeKey)); revision != rested {
			rests, err := u.round()
			if u.life.Delayed("the upgrade", err) {
				continue
			} else if rests {
				rested = revision
			} else if time.Now().After(u.retryAt) {
				interval = pace.PollBusy
			}
		}
	}
}

// round observes, asks the planner, and takes one step.
func (u *Upgrades) round() (rests bool, _ error) {
	if u.started.IsZero() { // the log may be replayed, with the phases of long ago
		if _, err := u.leader.Latest(u.life); err != nil {
			return false, err
		}
		u.started = time.Now()
	}
	s, patience := u.cluster.State(), u.calls.Distance().Work()
	v := u.view(s, patience)
	if time.Since(u.started) < patience { // this node has not asked for that long
		v.Silent = nil
	}
	if key := orderKeyIn(s); key != u.about && u.job == nil {
		u.about, u.did = key, ""
	}
	v.Did = u.did
	if next, due := v.Advance(); due {
		return false, u.advance(s, next)
	}
	switch task := v.Task(); {
	case u.job != nil:
		return false, u.tend(s, v)
	case task == "":
		return v.Ended(), nil
	case time.Now().After(u.retryAt) && u.operations.runningIn(s).Step(upgradeKind(v.Order)) == nil:
		u.start(task, v.Order)
	}
	return false, nil
}

// advance commits a new phase. The identity of the new database is stored before the order is done, because the next
// order will replace this one, and because earlier releases know no order.
func (u *Upgrades) advance(s *fsm.State, next upgrade.Order) error {
	if next.Phase == upgrade.Done {
		d := metadata.Facts(s, metadata.AllEpochs, time.Now()).Database
		write, err := metadata.DatabaseCommand(next.Epoch, *d)
		if err := u.proposer.CommitRule(u.life, write, err); err != nil {
			return err
		}
	}
	if err := u.commit(u.life, s, next); err != nil {
		return err
	}
	u.log.Info("the upgrade of the database has a new phase", "phase", next.Phase, "failure", next.Failure)
	return nil
}

func (u *Upgrades) start(task upgrade.Task, o upgrade.Order) {
	ctx, cancel := context.WithCancel(u.life)
	j, work := &upgradeJob{task: task, cancel: cancel, done: make(chan struct{})}, u.db.Upgrade
	if u.job = j; task == upgrade.Seal {
		paused, resume := context.WithCancel(u.life)
		u.resume, work = resume, u.sealing(paused)
	}
	u.last.Store(j)
	u.running.Go(func() {
		defer close(j.done)
		if j.err = context.Canceled; !u.cluster.Pledged() { // otherwise halt may have missed this job
			j.result, j.err = work(ctx, task, o)
		}
	})
}

// halt ends the task of a node that has pledged itself to a recovery, so that its data keeps its version.
func (u *Upgrades) halt(ctx context.Context) error {
	j := u.last.Load()
	if j == nil {
		return nil
	}
	j.cancel()
	select {
	case <-j.done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("the task %q of the upgrade has not ended yet", j.task)
	}
}

// tend commits the outcome of the job when there is one. It ends a job that the order has overtaken.
func (u *Upgrades) tend(s *fsm.State, v upgrade.View) error {
	j, current := u.job, orderKeyIn(s) == u.about
	if !current || v.Phase == upgrade.WentBack && j.task != upgrade.Undo {
		j.cancel()
	}
	select {
	case <-j.done:
	default:
		return nil
	}
	if u.resume != nil && slices.Contains([]upgrade.Task{upgrade.Switch, upgrade.Finish, upgrade.Undo}, j.task) {
		u.resume() // also after an error, because another node can take over
		u.resume = nil
	}
	if next, differs := v.Report(j.task, j.result, j.err); differs && current {
		if err := u.commit(u.life, s, next); err != nil {
			return err
		}
	}
	j.cancel()
	switch u.job = nil; {
	case j.err == nil:
		u.did, u.backoff = j.task, 0
	case !errors.Is(j.err, context.Canceled):
		u.log.Warn("a task of the upgrade has failed", "task", j.task, "error", j.err)
		u.backoff = pace.Retry.After(u.backoff)
		u.retryAt = time.Now().Add(u.backoff)
	}
	return nil
}

// sealing returns the work of upgrade.Seal: a drain as for a switchover, and then the engine's part. The proxies hold
// their sessions until paused ends, and then this node begins a new epoch.
func (u *Upgrades) sealing(paused context.Context) func(context.Context, upgrade.Task, upgrade.Order) (
	upgrade.Result, error) {
	return func(ctx context.Context, task upgrade.Task, o upgrade.Order) (upgrade.Result, error) {
		sealed, failed := make(chan upgrade.Result), make(chan error, 1)
		act := func(ctx context.Context) error {
			result, err := u.db.Upgrade(ctx, task, o)
			if err == nil {
				u.sealed.Store(true)
				sealed <- result
				<-paused.Done()
				u.sealed.Store(false)
				u.endEpoch(o.Epoch)
			}
			return err
		}
		u.running.Go(func() {
			err := failover.ErrBusy
			for errors.Is(err, failover.ErrBusy) && upkeep.Pause(ctx, pace.PollBusy) {
				err = u.handovers.afterDrain(ctx, fmt.Sprint("the upgrade to version ", o.Version), act)
			}
			failed <- err
		})
		select {
		case result := <-sealed:
			return result, nil
		case err := <-failed:
			return upgrade.Result{}, fmt.Errorf("stop the primary: %w", err)
		}
	}
}

// serves reports whether this node is the primary of an epoch.
func (u *Upgrades) serves(epoch protocol.Epoch) bool {
	status := u.driver.Status()
	return status.Role == protocol.RolePrimary && status.Epoch == epoch
}

// endEpoch ends the primacy of this node in an epoch, if it still has that. It stands for the next one if it can.
func (u *Upgrades) endEpoch(epoch protocol.Epoch) {
	ctx, cancel := u.calls.Bounded(u.life)
	defer cancel()
	if u.serves(epoch) && ctx.Err() == nil && u.raft.NewTerm(ctx) == nil {
		for u.serves(epoch) && upkeep.Pause(ctx, pace.PollUrgent) {
			continue
		}
	}
	if u.serves(epoch) {
		u.handovers.giveUp(epoch, errors.New("the upgrade has stopped its database"))
	}
}

// Warning describes an order that is under way, or that a node cannot finish. It returns "" if there is none.
func (u *Upgrades) Warning() string {
	const text = "the upgrade to version %d is not finished: %s; `aiondb-ha postgres upgrade` shows its progress"
	o := u.Last()
	if o.ID != 0 && !o.Ended() {
		return fmt.Sprintf(text, o.Version, "its phase is "+o.Phase)
	}
	for _, n := range o.Nodes {
		if n.Stage != upgrade.Finished && n.Problem != "" && slices.Contains(u.cluster.Listed(), n.ID) {
			return fmt.Sprintf(text, o.Version, fmt.Sprintf("node %s has a problem", n.ID))
		}
	}
	return ""
}
