// Package primary makes the server primary, and ends that. It has the promotion, the drain and shutdown of a handover,
// the slots, and the decision whose turn it is to be away.
package primary

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/health"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/replica"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// stepPoll is the time between two looks at a step of a promotion or a drain. Clients wait for several such steps.
const stepPoll = pace.PollUrgent / 2

// Owner begins and ends the primacies of a node. It is safe for concurrent use.
type Owner struct {
	Role          *role.State
	Server        *process.Server
	Store         *data.Store
	Starter       *data.Starter
	Locator       *data.Locator
	Tenure        *data.Tenure
	Relay         *stream.Relay
	Quick, Chores *session.Session
	Vitals        *role.Shared[health.Vitals]
	Slots         *Slots
	Promoted      role.Bell    // rings when a new primary has time for its settings
	Go            func(func()) // starts a goroutine that the node waits for

	halting sync.Mutex // held while the server of a primacy is started, promoted or stopped for good
}

// Promote makes the server primary. It takes files and signals, and no query.
func (o *Owner) Promote(ctx context.Context, promotion failover.Promotion) error {
	if err := o.Role.Lock(ctx); err != nil {
		return err
	}
	defer o.Role.Unlock()
	if server := o.Server.Current(); server != nil && !server.Launch.Counts(promotion.Quorum) {
		if err := process.FindUpdate(o.Server).Obstacle; err != nil { // as a replica, it can still confirm commits
			return fmt.Errorf("the promotion needs a restart, and %w", err)
		}
	}
	began, p := time.Now(), &role.Primacy{Promotion: promotion}
	if n := len(p.Lineage); n > 1 {
		p.Fork = protocol.Position{Timeline: p.Lineage[n-2].Epoch, LSN: p.Lineage[n-2].End}
	}
	end, err := o.beginPrimacy(ctx, p)
	if err != nil {
		return err
	}
	at := end.Position
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.Current, cancel)()
	if err := (&promoter{owner: o, primacy: p, at: at, ancestors: end.Lineage}).run(ctx); err != nil {
		return err
	}
	first, err := o.Store.WAL.End()
	if err == nil && o.Store.Look().Origin.Unused {
		err = o.Store.MarkUsed()
	}
	if err != nil {
		return err
	}
	if n := len(first.Lineage); first.Timeline != p.Epoch || n < 2 || first.Lineage[n-2].End != at.LSN {
		return fmt.Errorf("PostgreSQL has not started timeline %d at %s: its timelines are %v", p.Epoch, at, first.Lineage)
	}
	err = fmt.Errorf("epoch %d ended during the promotion", p.Epoch)
	o.Role.Update(func(cur *role.Standing) {
		if cur.Primacy == p && cur.Fence <= p.Epoch && cur.Crash == nil {
			cur.Phase, cur.Led, err = role.Serving, p.Epoch, nil
		}
	})
	if err == nil {
		o.Server.Log.Info("promoted PostgreSQL", "timeline", p.Epoch, "at", wal.FormatLSN(at.LSN), "took", time.Since(began))
		o.Go(func() { o.confirm(p, first.LSN) })
	}
	return err
}

// beginPrimacy checks that the data fits a promotion, or creates it, and returns where its WAL ends. From
// then on, Fence and Demote stop the server.
func (o *Owner) beginPrimacy(ctx context.Context, p *role.Primacy) (wal.End, error) {
	if err := o.Relay.Stop(ctx); err != nil {
		return wal.End{}, err
	}
	at, err := o.Locator.Position(ctx)
	switch held := o.Store.Look(); {
	case err != nil:
	case held.Rejoin != nil && held.State == data.HasData:
		err = data.ErrStarting
	case at != p.Fork || held.State == data.LostData:
		err = fmt.Errorf("the WAL ends at %s, and epoch %d starts at %s", at, p.Epoch, p.Fork)
	case held.State == data.NoData:
		if err = o.Store.Create(ctx); err != nil {
			err = fmt.Errorf("create the database: %w", err)
		}
	case held.Origin.Separate:
		err = o.Store.EditOrigin(func(origin *data.Origin) { origin.Separate = false })
	}
	if err != nil {
		return wal.End{}, err
	}
	end, err := o.Store.WAL.End()
	if err != nil {
		return end, err
	}
	o.Role.Update(func(cur *role.Standing) {
		if cur.Fence > p.Epoch || cur.Primacy != nil {
			err = fmt.Errorf("epoch %d is over, or has begun already: epoch %d is fenced", p.Epoch, cur.Fence)
			return
		}
		p.Current, p.End = context.WithCancel(o.Role.Life)
		cur.Primacy, cur.Phase, cur.Quorum, cur.Planned = p, role.Promoting, p.Quorum, role.Planned{}
		cur.Led, cur.Foreign, cur.Trouble = 0, "", nil
		cur.Target.End()
	})
	return end, err
}

// during runs f unless the primacy has ended. The primacy does not end meanwhile.
func (o *Owner) during(p *role.Primacy, f func() error) error {
	o.halting.Lock()
	defer o.halting.Unlock()
	if p.Current.Err() != nil {
		return fmt.Errorf("epoch %d has ended", p.Epoch)
	}
	return f()
}

// EndPrimacy stops the server if it is primary of an epoch below epoch. When it returns, that server
// has ended, whoever stopped it.
func (o *Owner) EndPrimacy(epoch protocol.Epoch) {
	p := o.Role.Look().Primacy
	if p == nil || p.Epoch >= epoch {
		return
	}
	p.End()
	o.halting.Lock()
	defer o.halting.Unlock()
	if o.Role.Look().Primacy == p {
		o.Server.Stop(process.ImmediateShutdown, process.KillAfter)
		o.Role.Update(func(cur *role.Standing) { cur.Primacy = nil })
		o.Role.Wake.Ring()
	}
}

// confirm reports when a quorum has the WAL up to first, on the new timeline. Without that report, the
// cluster changes no members. Then it writes a checkpoint, because pg_rewind on another node looks for the timeline
// there.
func (o *Owner) confirm(p *role.Primacy, first protocol.LSN) {
	for wait := pace.RetryUrgent.First; p.Quorum.Copies > 1; wait = min(wait+stepPoll, pace.Retry.First) {
		if role.Sleep(p.Current, wait) != nil {
			return
		}
		if all, err := o.Quick.Senders(p.Current, p.Quorum); err == nil && p.Quorum.Durable(all.Flushed) >= first {
			break
		}
	}
	if p.Acknowledging != nil && p.Current.Err() == nil {
		p.Acknowledging()
	}
	if role.Sleep(p.Current, pace.Retry.First) == nil { // the first commits have the disk to themselves
		o.Go(func() { o.Tenure.KeepMarking(p, func() protocol.Position { return o.Vitals.Look().Safe }) })
		o.Promoted.Ring()
		_ = files.Remove(o.Server.Path(data.PrimarySlotsFile)) // at worst, a recovery names a slot that is gone
		o.Slots.holdWAL(p.Current)
		_, _ = o.Chores.Query(p.Current, session.Forever, "CHECKPOINT") // after an error, that node orders one itself
	}
}

// Settle leaves the data of the last primary of a cluster as after a clean shutdown, which pg_upgrade
// demands. Its server was stopped at once when the quorum went. The checkpoint continues the timeline
// that only this node writes, and no client can connect meanwhile.
func (o *Owner) Settle(led protocol.Epoch) {
	s := o.Server
	s.Stop(process.ImmediateShutdown, process.KillAfter)
	if end, err := o.Store.WAL.End(); err != nil || end.Timeline != led {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), pace.Patience)
	defer cancel()
	err := files.Remove(s.DataPath(process.StandbyFile))
	if err == nil {
		err = data.Alone(ctx, s.Home, s.Data(), "")
	}
	if err != nil {
		o.Server.Log.Warn("cannot leave the data as after a clean shutdown; the next start recovers", "error", err)
	}
}

// promoter makes the server primary. Each round observes, decides with decide.Promotion, and takes one step.
type promoter struct {
	owner     *Owner
	primacy   *role.Primacy
	at        protocol.Position // where the WAL ends
	ancestors protocol.Lineage  // of that WAL

	launch   process.Launch // for the next start
	server   *process.Postmaster
	unfit    bool // see decide.PromotionState
	replay   health.ReplayWatch
	failures int
	failure  error // the last one
}

// run returns when the server is primary.
func (p *promoter) run(ctx context.Context) (err error) {
	s, quorum := p.owner.Server, p.primacy.Quorum
	if p.launch.Unwanted, err = s.WAL().TimelinesAfter(p.at.Timeline); err != nil {
		return err
	}
	p.launch.Quorum, p.replay = quorum, health.ReplayWatch{Looked: time.Now()}
	if p.server = s.Current(); p.server != nil {
		p.launch.Lowering, p.launch.KeepsSlots = p.server.Launch.Lowerable && process.FindUpdate(s).Obstacle == nil, true
		p.unfit = p.launch.Lowering || len(p.launch.Unwanted) > 0 || !p.server.Launch.Counts(quorum)
	}
	if p.planHold() {
		p.unfit = p.server != nil
	}
	var helping sync.WaitGroup
	defer helping.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	helping.Go(func() {
		for u := (replica.Unblocker{}); role.Sleep(ctx, pace.PollBusy) == nil; {
			endSlotSync(s)
			u.Unblock(ctx, p.owner.Quick)
		}
	})
	for err == nil {
		switch decide.Promotion(p.observe()) {
		case decide.Rest:
			return nil
		case decide.GiveUp:
			err = p.failure
		case decide.Abandon:
			err = fmt.Errorf("the promotion of PostgreSQL has stood still for %s: see %s", health.ReplayPatience,
				s.Path(process.LogFile))
		case decide.StopServer:
			p.stop()
		case decide.Start:
			err = p.start(ctx)
		case decide.Promote:
			err = p.owner.during(p.primacy, p.promote)
		default:
			err = role.Sleep(ctx, stepPoll)
		}
	}
	return err
}

func (p *promoter) observe() decide.PromotionState {
	s := p.owner.Server
	if p.server != nil && p.server != s.Current() {
		p.fail(cmp.Or(p.owner.Role.Look().Crash, errors.New("PostgreSQL was stopped")))
	}
	p.replay.Observe(time.Now(), 0, p.server != nil, func() string { return process.ReplayWork(s.Data()) },
		func() bool { return false })
	if p.server == nil {
		return decide.PromotionState{Failures: p.failures, Standby: files.Exists(s.DataPath(process.StandbyFile))}
	}
	o := decide.PromotionState{Running: true, Unfit: p.unfit, Told: p.server.Promoted.Load(),
		Asking: p.owner.Relay.Progress().Asking, Stuck: p.replay.Still > health.ReplayPatience}
	o.Primary = o.Told && p.owner.Store.InProduction()
	o.Ready = p.server.Ready()
	return o
}

// fail notes a server that has ended or has not started. The next one keeps the limits of the last primary.
func (p *promoter) fail(err error) {
	p.server, p.unfit, p.failures, p.failure = nil, false, p.failures+1, err
	p.launch.Lowering = false
}

func (p *promoter) stop() {
	p.owner.Server.Log.Info("restarting PostgreSQL for its promotion", "quorum", p.primacy.Quorum,
		"lower_limits", p.launch.Lowering, "timelines_without_records", p.launch.Unwanted)
	p.owner.Server.Stop(process.FastShutdown, process.ShutdownLimit)
	p.server, p.unfit = nil, false
}

// start starts the server. It returns an error only if the promotion has ended.
func (p *promoter) start(ctx context.Context) error {
	err := p.owner.during(p.primacy, func() error {
		p.owner.Role.Update(func(cur *role.Standing) { cur.Crash = nil })
		return p.owner.Starter.Start(ctx, p.launch)
	})
	p.launch.Unwanted = nil
	if p.server = p.owner.Server.Current(); err != nil || p.server == nil {
		p.fail(cmp.Or(err, p.owner.Role.Look().Crash, errors.New("PostgreSQL was stopped")))
	}
	if ctx.Err() != nil {
		return cmp.Or(err, context.Cause(ctx))
	}
	return nil
}

func (p *promoter) promote() error {
	if _, err := p.owner.Server.WAL().Reserve(p.at.Timeline, p.primacy.Epoch); err != nil {
		return err
	}
	return p.server.Promote()
}

// endSlotSync ends the worker that copies logical slots, for which a promotion waits. The worker can miss PostgreSQL's
// own request to stop, and wait for a lock of the former primary that only the end of the promotion releases.
func endSlotSync(s *process.Server) {
	if p := s.Current(); p != nil && p.Promoted.Load() && p.Launch.SyncsSlots() {
		process.SignalAll(process.OfSlotSync(s.Data()), syscall.SIGTERM)
	}
}
