// Package replica makes the server follow a primary. It alone destroys data: by a rewind, or by a new copy.
package replica

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/postgres/internal/archive"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/health"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// RenewAfter is how long a write quorum and a primary must have lasted before a replica asks for a restart in
	// advance, and the time until it asks again.
	RenewAfter = time.Second
	// renewalTurn is how long each replica waits after the one before it, until it restarts without being spared.
	renewalTurn = 10 * time.Second
	// receiverPatience is how long a server whose programs were replaced may need a WAL receiver, and have none.
	receiverPatience = time.Second
)

// Follower runs the server as a replica of the primary that Demote has named. Each round observes,
// decides, and takes one step.
type Follower struct {
	Role          *role.State
	Server        *process.Server
	Store         *data.Store
	Starter       *data.Starter
	Tenure        *data.Tenure
	Archive       *archive.Keeper
	Relay         *stream.Relay
	RepairRelay   func() error
	Peers         *session.Peers
	Quick, Chores *session.Session
	Vitals        *role.Shared[health.Vitals]
	Delayed       *atomic.Bool // recovery_min_apply_delay is set
	Readers       role.Shared[failover.Vacate]

	// For Progress:
	restart   role.Shared[ops.Progress]
	copyWaits role.Shared[error]

	// Guarded by the lock of Role:
	about        context.Context // of the target that the rest is about
	worked       time.Time       // when the replica last worked, or got a remedy
	asked        time.Time       // when the server last had a WAL receiver, or needed none
	tried        decide.Attempts
	LimitedSince time.Time
	Refused      time.Time // when the primary last did not allow a restart in advance
	unblocker    Unblocker
	following    bool
	recorded     protocol.WriteQuorum
	stuckAt      protocol.LSN
	stuckBefore  int
	reported     error // the last crash that was counted
	overflow     overflow
}

// overflow is a copy from the present primary that has filled a disk.
type overflow struct {
	err  error
	at   time.Time
	room map[string]float64 // the lesser of the free bytes before and after it
}

// Round is an observation with the details that its step needs.
type Round struct {
	decide.ReplicaState
	standing role.Standing
	end      wal.End          // zero unless the data is usable and counts
	unwanted []protocol.Epoch // see Misled
	ownTurn  bool             // see renewalTurn
}

// Run takes steps until the node closes.
func (f *Follower) Run() {
	for backoff, logged := pace.Retry.First, ""; f.Role.Lock(f.Role.Life) == nil; {
		next, err := f.TakeStep()
		f.Role.Unlock()
		var pause time.Duration
		switch {
		case f.Role.Life.Err() != nil:
			return
		case err != nil:
			if err.Error() != logged {
				logged = err.Error()
				f.Server.Log.Warn("PostgreSQL does not follow the primary yet; retrying", "step", next, "reason", logged)
			}
			f.Role.Update(func(cur *role.Standing) { cur.Trouble = err })
			pause, backoff = backoff, pace.Retry.After(backoff)
		case next == decide.Rest || next == decide.Keep:
			f.Role.Update(func(cur *role.Standing) { cur.Trouble = nil })
			backoff, logged = pace.Retry.First, ""
			f.rest()
			continue
		case next == decide.Await && !f.Relay.Progress().Open: // each look searches the files for the end of the WAL
			pause = pace.Next(f.Server.Node, 2*pace.Tick)
		case next == decide.Await || next == decide.Unblock:
			pause = pace.PollBusy
		}
		_ = f.Role.Wake.Wait(f.Role.Life, pause)
	}
}

// rest waits for the next round. A round reads several files, so there is only one a second while a direct stream
// works.
func (f *Follower) rest() {
	for due := time.Now().Add(pace.Next(f.Server.Node, pace.PollSlow) - pace.Poll/2); ; {
		select {
		case <-f.Role.Life.Done():
			return
		case <-f.Role.Wake:
			return
		case <-time.After(pace.Next(f.Server.Node, pace.Poll)):
		}
		if p := f.Relay.Progress(); !p.Direct || !p.Working || time.Now().After(due) {
			return
		}
		f.worked = time.Now()
	}
}

// recordQuorum keeps the QuorumFile current. With an old one, a node that starts again would have to restart its server
// for a promotion, and take that much longer.
func (f *Follower) recordQuorum() {
	q := f.Role.Look().Quorum
	if q.Copies == f.recorded.Copies && slices.Equal(q.Nodes, f.recorded.Nodes) {
		return
	}
	if f.recorded = q; len(q.Nodes) > 0 {
		if err := f.Server.Save(process.QuorumFile, q); err != nil {
			f.Server.Log.Warn("cannot record the write quorum", "error", err)
		}
	}
}

// TakeStep makes one round. The caller holds the lock of Role.
func (f *Follower) TakeStep() (decide.Step, error) {
	f.recordQuorum()
	if now := f.Role.Look(); now.Primacy != nil || now.Sealed.LSN != 0 {
		return decide.Rest, nil
	}
	r, err := f.Observe()
	if err != nil {
		return decide.Await, err
	}
	waits := f.admitCopy(r)
	f.copyWaits.Set(waits)
	if waits != nil && r.Unreadable {
		return decide.CopyAgain, waits
	}
	r.Ordered = r.Ordered && waits == nil // meanwhile it follows as ever, because commits may need it
	next := decide.Replica(r.ReplicaState)
	released := f.Tenure.Withhold(decide.ReadState{ReplicaState: r.ReplicaState}, r.end)
	if err := errors.Join(f.act(next, r), released); err != nil && (!r.Named || r.standing.Target.Named()) {
		return next, err
	}
	if waits != nil && next == decide.Rest && r.standing.Target.Named() {
		return decide.CopyAgain, waits
	}
	return next, nil // or it has failed because there is another primary
}

// Observe looks at the files, the process and the relay. It sends no query.
func (f *Follower) Observe() (r Round, err error) {
	f.Store.NotePromotionByHand()
	r.standing = f.Role.Look()
	t := r.standing.Target
	if t.Current != f.about {
		f.about, f.worked, f.tried, f.following = t.Current, time.Now(), decide.Attempts{}, false
		f.overflow = overflow{}
	}
	if err := f.Store.Finish(); err != nil {
		return r, err
	}
	held := f.Store.Look()
	r.Named, r.Established = t.Named(), t.Established
	r.Usable, r.Rejoining = held.State == data.HasData, held.Rejoin != nil
	r.Rewound, r.Restored = r.Rejoining && held.Rejoin.Source != 0, held.Restored()
	if r.Named {
		r.Ordered = r.standing.Recopy == t.Epoch()
		r.Orphaned = r.Rewound && held.Rejoin.Source != t.Epoch()
		if r.Connected = f.Relay.Follows(t.Epoch(), t.Peer(), !r.Rejoining); !r.Connected {
			f.disconnect()
		}
	}
	r.Progress = f.Relay.Progress()
	if r.Usable && !r.Rejoining && held.Origin.Foreign == "" {
		err := f.observeWAL(&r, held.Origin)
		if r.Unreadable = err != nil; r.Unreadable && !r.Ordered {
			return r, err
		}
	}
	r.Foreign = cmp.Or(f.Store.Look().Origin.Foreign, f.Role.Look().Foreign) != ""
	f.observeServer(&r)
	if r.Working {
		f.worked, f.tried, f.unblocker = time.Now(), decide.Attempts{}, Unblocker{}
	}
	if r.Open && r.OnTimeline && r.Flushed != 0 && r.Fruitless == 0 && !f.following {
		f.following = true
		if err := f.Server.Save(data.FollowedFile, t.Epoch()); err != nil {
			f.Server.Log.Warn("cannot record the epoch of the primary", "error", err)
		}
		f.Server.Log.Info("follows the primary", "primary", t.Primary, "epoch", t.Epoch(), "took", time.Since(t.Since))
	}
	if health.Starved(f.Server.Data(), r.Progress, syscall.Statfs) { // no restart or copy would help
		f.worked = time.Now()
	}
	r.Stalled, r.Tried = time.Since(f.worked), f.tried
	return r, nil
}

// disconnect ends the stream from an earlier primary. If the receiver is slow, a later round finds it open.
func (f *Follower) disconnect() {
	ctx, cancel := context.WithTimeout(f.Role.Life, session.QuickPatience)
	defer cancel()
	_ = f.Relay.Stop(ctx)
}

// observeWAL compares the WAL with the lineage of the primary.
func (f *Follower) observeWAL(r *Round, o data.Origin) (err error) {
	if r.Open && !r.Connected {
		r.Named = false // the WAL may still grow
		return nil
	}
	if r.end, err = f.Store.ReceivedEnd(f.Relay.Progress()); err != nil {
		return f.Server.Damaged(err, r.Named)
	}
	if !r.Named {
		return nil
	}
	t := r.standing.Target
	if o.Unused && r.end.Timeline == 1 {
		r.Usable = false
		return nil
	}
	others := f.Server.Distances.To()
	if decide.ToLeave(r.standing.Quorum) == decide.Insist { // no quorum forms without this node, and commits wait
		others = pace.Near
	}
	r.OnTimeline, r.MayReplace = r.end.Timeline == t.Epoch(), t.MayReplace(r.end.Timeline, others)
	if r.Connected {
		return nil
	}
	f.object(o.ObjectToFollowing(r.end, t.Lineage))
	r.Skips = t.Epoch() > r.end.Timeline+1
	r.Diverged = t.Lineage.CommonPrefix(r.end.Own()) < r.end.LSN
	r.Shared = r.Diverged && data.SharesPlaces(f.Server.Home)
	// A primary can die after a replica has learned of its timeline, and before it has received a
	// record of it. PostgreSQL would wait for that timeline for ever.
	r.unwanted, err = f.Server.WAL().TimelinesAfter(r.end.Timeline)
	r.unwanted = slices.DeleteFunc(r.unwanted, func(id protocol.Epoch) bool {
		return slices.ContainsFunc(t.Lineage, func(s protocol.Segment) bool { return s.Epoch == id })
	})
	r.Misled = len(r.unwanted) > 0
	return err
}

func (f *Follower) observeServer(r *Round) {
	s, p := f.Server, f.Server.Current()
	if r.Running = p != nil; !r.Running {
		return
	}
	r.Starting = !p.Ready()
	r.Hangs, r.Delayed = health.Hangs(p), f.Delayed.Load() && !p.Launch.Undelayed
	if v := f.Vitals.Look(); r.Asking || p.Ready() && (v.Server != p || !v.KeepsUp) {
		f.asked = time.Now()
	}
	r.Superseded = time.Since(f.asked) > receiverPatience && process.Replaced(p) && process.FindUpdate(s).News != ""
	patience := health.ReplayPatience
	if r.Asking { // the receiver still confirms commits
		patience *= 4
	}
	if v := f.Vitals.Look(); v.Server == p && v.ReplayStill > patience {
		if v.Replayed != f.stuckAt || v.Replayed == 0 {
			f.stuckAt, f.stuckBefore = v.Replayed, 0
		}
		r.Stuck, r.StuckBefore = true, f.stuckBefore
	}
	if c := p.Launch.CatchUp; c != nil {
		r.Misled = r.Named && c.Epoch != r.standing.Target.Epoch()
		r.Complete = s.Ready() && r.Working && r.Epoch == c.Epoch && r.Flushed >= c.Until
	} else if r.Rejoining {
		r.Complete = s.Ready() || !r.Rewound && r.Asking || r.Rewound && f.Store.ConsistentAt(f.Role.Life, r.Replayed)
	}
	if !r.Named || time.Since(r.standing.Target.Since) < session.QuickPatience { // a failover starts no program
		return
	}
	if r.Limited = p.Launch.Limited(f.Role.Life, s.Home); !r.Limited || f.LimitedSince.IsZero() {
		f.LimitedSince = time.Now()
	}
	if r.Limited && r.Connected { // the limits may have come on a stream that has opened during this round
		r.Progress = f.Relay.Progress()
	}
	q, since := r.standing.Quorum, r.standing.Outdated
	if r.Limited {
		since = f.LimitedSince
	}
	// If a write needs all replicas, a restart would hold up writes now, and there may be no failover.
	needed := r.Limited || !p.Launch.Counts(q) && decide.ToLeave(q) == decide.Spare
	turn := decide.Flow(renewalTurn, s.Distances.To())
	r.ownTurn = time.Since(since) >= time.Duration(1+slices.Index(q.Nodes, s.Node))*turn
	r.RenewDue = needed && r.Established && min(time.Since(since), time.Since(r.standing.Target.Since),
		time.Since(f.Refused)) >= RenewAfter
}

// object records why this node keeps its data, if there is a reason, and reports whether there is.
func (f *Follower) object(reason string) bool {
	if reason != "" && f.Role.Look().Foreign == "" {
		f.Role.Update(func(cur *role.Standing) { cur.Foreign = reason })
		f.Server.Log.Error(f.Server.Keeps(reason, true))
	}
	return reason != ""
}
