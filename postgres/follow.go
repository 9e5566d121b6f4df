package postgres

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// retryMin and retryMax bound the time until the follower tries again after an error. It
	// doubles.
	retryMin, retryMax = 100 * time.Millisecond, 5 * time.Second
	// lookEvery is the time between two looks at a replica that needs nothing.
	lookEvery = 250 * time.Millisecond
	// idleEvery is that time for one that waits without a stream. Each look searches the files for the end of the WAL.
	idleEvery = 100 * time.Millisecond
	// renewAfter is how long a write quorum and a primary must have lasted before the first restart in advance.
	renewAfter = time.Second
	// renewalTurn is how long each replica has for such a restart if the primary's node does not give the turns.
	renewalTurn = 10 * time.Second
	// renewalRetry is the time until a replica asks again for such a restart.
	renewalRetry = time.Second
	// shutdownLimit is how long a replica may take to shut down.
	shutdownLimit = 10 * time.Second
)

// follower runs the server as a replica of the primary that Demote has named. Each round observes,
// decides, and takes one step.
type follower struct {
	*DB
	wake chan struct{}

	// Guarded by op:
	about        context.Context // of the target that the rest is about
	worked       time.Time       // when the replica last worked, or got a remedy
	tried        decide.Attempts
	limitedSince time.Time
	refused      time.Time // when the primary last did not allow a restart in advance
	unblocker    unblocker
	following    bool
	recorded     protocol.WriteQuorum
	stuckAt      protocol.LSN
	stuckBefore  int
	unconfirmed  [2]protocol.LSN // a part of the WAL that has a commit; see allConfirmed
	reported     error           // the last crash that was counted
}

// round is an observation with the details that its step needs.
type round struct {
	decide.ReplicaState
	standing standing
	end      wal.End          // zero unless the data is usable and counts
	unwanted []protocol.Epoch // see misled
	ownTurn  bool             // see renewalTurn
}

func (f *follower) poke() {
	select {
	case f.wake <- struct{}{}:
	default: // it will look anyway
	}
}

func (f *follower) run() {
	for backoff, logged := retryMin, ""; f.lock(f.ctx) == nil; {
		next, err := f.takeStep()
		f.unlock()
		var pause time.Duration
		switch {
		case f.ctx.Err() != nil:
			return
		case err != nil:
			if err.Error() != logged {
				logged = err.Error()
				f.log.Warn("PostgreSQL does not follow the primary yet; retrying", "step", next, "reason", logged)
			}
			f.update(func() { f.trouble = err })
			pause, backoff = backoff, min(2*backoff, retryMax)
		case next == decide.Rest || next == decide.Keep:
			f.update(func() { f.trouble = nil })
			pause, backoff, logged = f.next(lookEvery), retryMin, ""
		case next == decide.Await && !f.relay.Progress().Open:
			pause = f.next(idleEvery)
		case next == decide.Await || next == decide.Unblock:
			pause = unblockEvery
		}
		select {
		case <-f.wake:
		case <-time.After(pause):
		case <-f.ctx.Done():
		}
	}
}

// recordQuorum keeps the quorumFile current. With an old one, a node that starts again would have to restart its server
// for a promotion, and take that much longer.
func (f *follower) recordQuorum() {
	q := f.look().quorum
	if q.Copies == f.recorded.Copies && slices.Equal(q.Nodes, f.recorded.Nodes) {
		return
	}
	if f.recorded = q; len(q.Nodes) > 0 {
		if err := f.server.save(quorumFile, q); err != nil {
			f.log.Warn("cannot record the write quorum", "error", err)
		}
	}
}

func (f *follower) takeStep() (decide.Step, error) {
	f.recordQuorum()
	if f.look().primacy != nil {
		return decide.Rest, nil
	}
	r, err := f.observe()
	if err != nil {
		return decide.Await, err
	}
	next, released := decide.Replica(r.ReplicaState), f.release(r)
	if err := errors.Join(f.act(next, r), released); err != nil && (!r.Named || r.standing.target.named()) {
		return next, err
	}
	return next, nil // or it has failed because there is another primary
}

// observe looks at the files, the process and the relay. It sends no query.
func (f *follower) observe() (r round, err error) {
	f.store.notePromotionByHand()
	r.standing = f.look()
	t := r.standing.target
	if t.current != f.about {
		f.about, f.worked, f.tried, f.following = t.current, time.Now(), decide.Attempts{}, false
	}
	if err := f.store.finish(); err != nil {
		return r, err
	}
	data := f.store.look()
	r.Named, r.Established = t.named(), t.Established
	r.Usable, r.Rejoining = data.state == hasData, data.rejoin != nil
	r.Rewound, r.Restored = r.Rejoining && data.rejoin.Source != 0, data.restored()
	if r.Named {
		r.Ordered = r.standing.recopy == t.epoch()
		r.Orphaned = r.Rewound && data.rejoin.Source != t.epoch()
		if r.Connected = f.relay.Follows(t.epoch(), t.peer(), !r.Rejoining); !r.Connected {
			f.disconnect()
		}
	}
	r.Progress = f.relay.Progress()
	if r.Usable && !r.Rejoining && data.origin.Foreign == "" {
		if err := f.observeWAL(&r, data.origin); err != nil && !r.Ordered {
			return r, err
		}
	}
	r.Foreign = f.Contents().Foreign != ""
	f.observeServer(&r)
	if r.Working {
		f.worked, f.tried, f.unblocker = time.Now(), decide.Attempts{}, unblocker{}
	}
	if r.Open && r.OnTimeline && r.Flushed != 0 && r.Fruitless == 0 && !f.following {
		f.following = true
		if err := f.server.save(followedFile, t.epoch()); err != nil {
			f.log.Warn("cannot record the epoch of the primary", "error", err)
		}
		f.log.Info("follows the primary", "primary", t.Primary, "epoch", t.epoch(), "took", time.Since(t.since))
	}
	r.Stalled, r.Tried = time.Since(f.worked), f.tried
	return r, nil
}

// disconnect ends the stream from an earlier primary. If the receiver is slow, a later round finds it open.
func (f *follower) disconnect() {
	ctx, cancel := context.WithTimeout(f.ctx, quickPatience)
	defer cancel()
	_ = f.relay.Stop(ctx)
}

// observeWAL compares the WAL with the lineage of the primary.
func (f *follower) observeWAL(r *round, o origin) (err error) {
	if r.Open && !r.Connected {
		r.Named = false // the WAL may still grow
		return nil
	}
	if r.end, err = f.receivedEnd(f.relay.Progress()); err != nil {
		return f.server.damaged(err)
	}
	if !r.Named {
		return nil
	}
	t := r.standing.target
	if o.Unused && r.end.Timeline == 1 {
		r.Usable = false
		return nil
	}
	r.OnTimeline, r.MayReplace = r.end.Timeline == t.epoch(), t.mayReplace(r.end.Timeline)
	if r.Connected {
		return nil
	}
	f.object(o.objectToFollowing(r.end, t.Lineage))
	r.Diverged = t.Lineage.CommonPrefix(r.end.Own()) < r.end.LSN
	r.Shared = r.Diverged && f.server.sharesPlaces()
	// A primary can die after a replica has learned of its timeline, and before it has received a
	// record of it. PostgreSQL would wait for that timeline for ever.
	r.unwanted, err = f.server.wal().TimelinesAfter(r.end.Timeline)
	r.unwanted = slices.DeleteFunc(r.unwanted, func(id protocol.Epoch) bool {
		return slices.ContainsFunc(t.Lineage, func(s protocol.Segment) bool { return s.Epoch == id })
	})
	r.Misled = len(r.unwanted) > 0
	return err
}

func (f *follower) observeServer(r *round) {
	s, p := f.server, f.server.postmaster.Current()
	if r.Running = p != nil; !r.Running {
		return
	}
	r.Hangs, r.Delayed = hangs(p), f.monitor.delayed.Load() && !p.Launch.undelayed
	if v := f.monitor.look(); v.server == p && v.replayStill > replayPatience {
		if v.replayed != f.stuckAt {
			f.stuckAt, f.stuckBefore = v.replayed, 0
		}
		r.Stuck, r.StuckBefore = true, f.stuckBefore
	}
	if c := p.Launch.catchUp; c != nil {
		r.Misled = r.Named && c.epoch != r.standing.target.epoch()
		r.Complete = s.postmaster.Ready() && r.Working && r.Epoch == c.epoch && r.Flushed >= c.until
	} else if r.Rejoining {
		r.Complete = s.postmaster.Ready() || !r.Rewound && r.Asking || r.Rewound && s.consistentAt(f.ctx, r.Replayed)
	}
	if !r.Named || time.Since(r.standing.target.since) < quickPatience { // a failover starts no program
		return
	}
	if r.Limited = s.limited(f.ctx, p.Launch); !r.Limited || f.limitedSince.IsZero() {
		f.limitedSince = time.Now()
	}
	q, since := r.standing.quorum, r.standing.outdated
	if r.Limited {
		since = f.limitedSince
	}
	// If a write needs all replicas, a restart would hold up writes now, and there may be no failover.
	needed := r.Limited || !p.Launch.counts(q) && q.Copies < len(q.Nodes)
	t := r.standing.target
	r.ownTurn = time.Since(since) >= time.Duration(1+slices.Index(q.Nodes, s.cfg.NodeID))*renewalTurn
	steady := min(time.Since(since), time.Since(t.since))
	early := !r.Limited && steady >= renewAfter+turnOf(s.cfg.NodeID, t.Primary, q.Nodes)
	r.RenewDue = needed && r.Established && (r.ownTurn || early) && time.Since(f.refused) >= renewalRetry
}

// object records why this node keeps its data, if there is a reason, and reports whether there is.
func (f *follower) object(reason string) bool {
	if reason != "" && f.look().foreign == "" {
		f.update(func() { f.foreign = reason })
		f.log.Error(f.server.keeps(reason))
	}
	return reason != ""
}
