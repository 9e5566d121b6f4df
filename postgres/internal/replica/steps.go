package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/health"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// act takes a step.
func (f *Follower) act(next decide.Step, r Round) error {
	t := r.standing.Target
	switch next {
	case decide.Keep:
		f.Server.Stop(process.FastShutdown, process.ShutdownLimit)
	case decide.Start:
		return f.start(r, false)
	case decide.Admit:
		if r.Restored { // no fence stops the WAL from an archive
			f.Server.Stop(process.FastShutdown, process.ShutdownLimit)
			f.Server.Log.Info("the restored backup has caught up with the primary")
		}
		return f.Store.EndRejoin()
	case decide.Connect:
		if !r.Rejoining {
			f.Archive.TakeQueue(t.Current)
		}
		if err := f.Archive.ReserveUnused(r.end.Timeline, t.Lineage); err != nil { // the receiver then fetches them
			f.Server.Log.Warn("cannot write the history files of unused epochs", "error", err)
		}
		_ = f.RepairRelay() // a failover does not wait for the next review, which reports an error
		if !f.Relay.Follow(t.Epoch(), t.Peer(), !r.Rejoining) {
			return fmt.Errorf("epoch %d is fenced", t.Epoch())
		}
	case decide.Unblock:
		f.continueReplay(r)
	case decide.Renew:
		reopen, err := f.vacate(t.Current, func() error { return f.prepareRenewal(r) })
		defer reopen()
		if err != nil || !t.Named() {
			f.Refused = time.Now()
			return nil
		}
		fallthrough
	case decide.Restart:
		f.Server.Log.Info("restarting PostgreSQL", "in_advance", next == decide.Renew, "limits_too_low", r.Limited,
			"hangs", r.Hangs, "timelines_without_records", r.unwanted, "fruitless_connections", r.Fruitless,
			"replay_stuck", r.Stuck, "no_receiver_after_update", r.Superseded, "torn_record", r.Gap)
		if f.tried.Restarts++; r.Stuck {
			f.stuckBefore++
		}
		how := process.FastShutdown
		if r.Stuck { // a clean shutdown would wait for the replay
			how = process.ImmediateShutdown
		}
		f.Server.Stop(how, process.ShutdownLimit)
		return f.start(r, r.Delayed && next == decide.Restart && !r.Superseded && !r.Gap)
	case decide.Rewind, decide.CopyAgain:
		return f.replace(next, r)
	}
	return nil
}

// prepareRenewal returns nil if the server may restart in advance now.
func (f *Follower) prepareRenewal(r Round) error {
	t, purpose := r.standing.Target, decide.ToLeave(r.standing.Quorum)
	if err := process.FindUpdate(f.Server).Obstacle; err != nil {
		return err
	} else if !r.Limited {
		_, _ = f.Chores.Query(t.Current, process.ShutdownLimit, "CHECKPOINT") // so that the one of the shutdown is short
	} else if r.ownTurn { // its replay has stopped, so its WAL would fill the disk
		purpose = decide.Insist
	}
	return AskTurn(f.Peers, t, purpose, r.ownTurn)
}

// start starts the server. After a crash it first returns that error, so that attempts slow down.
func (f *Follower) start(r Round, undelayed bool) (err error) {
	if crash := f.Role.Look().Crash; errors.Is(crash, process.ErrEnded) && !errors.Is(crash, f.reported) {
		f.reported = crash
		if f.tried.Crashes++; f.tried.Crashes >= decide.MaxCrashes {
			return f.Server.Damaged(crash, r.standing.Target.Named())
		}
		return crash
	}
	f.worked, f.LimitedSince = time.Now(), time.Time{}
	l := process.Launch{Quorum: r.standing.Quorum, Undelayed: undelayed, Unwanted: r.unwanted,
		KeepsWAL: len(r.standing.Kept()) > 0}
	if t := r.standing.Target; r.Restored {
		if !t.Named() {
			return nil
		}
		var objection string
		if l.CatchUp, objection, err = f.Store.PrepareCatchUp(f.Peers, t); f.object(objection) || err != nil {
			return err
		}
	}
	err = f.Starter.Start(f.Role.Life, l)
	if f.tried.FailedStart = err != nil; err != nil {
		return fmt.Errorf("start PostgreSQL: %w", err)
	}
	f.Server.Log.Info("started PostgreSQL as a replica")
	return nil
}

// continueReplay ends what holds up the replay. Meanwhile, PostgreSQL connects to no other primary.
func (f *Follower) continueReplay(r Round) {
	if r.Stalled < pace.PollBusy { // most replicas need no help
		f.unblocker = Unblocker{}
		return
	}
	if !r.Asking {
		// If a receiver exits just after the replay has asked for the next, the postmaster of PostgreSQL 15 can sleep
		// for ten seconds before it starts that. This signal only makes it look at its requests.
		f.Server.Signal(syscall.SIGUSR1)
	}
	f.unblocker.Unblock(f.Role.Life, f.Quick)
	rows, _ := f.Quick.Query(f.Role.Life, session.QuickPatience, "SELECT pg_get_wal_replay_pause_state()")
	p := f.Server.Current()
	if len(rows) == 1 && rows[0][0] == "paused" && p != nil && !p.Launch.Limited(f.Role.Life, f.Server.Home) {
		f.Server.Log.Warn("continuing the replay of WAL, which somebody has paused, to follow another primary")
		_, _ = f.Quick.Query(f.Role.Life, session.QuickPatience, "SELECT pg_wal_replay_resume()")
	}
}

// awaitRoom returns the error of a copy that has filled a disk, until another attempt makes sense.
func (f *Follower) awaitRoom() error {
	if o := f.overflow; o.err != nil && decide.CopyAwaitsRoom(time.Since(o.at), o.room, health.Room(f.Server.Home)) {
		return fmt.Errorf("a copy waits for free space, for up to %v: %w", decide.RoomPatience, o.err)
	}
	return nil
}

// replace rewinds or copies the data. It is the only place where this engine destroys any.
func (f *Follower) replace(how decide.Step, r Round) error {
	if err := f.awaitRoom(); err != nil && how == decide.CopyAgain {
		return err
	}
	t, began := r.standing.Target, time.Now()
	_ = f.RepairRelay() // after an error, the source cannot be opened
	source, err := f.Peers.OpenSource(t)
	if err != nil {
		return err
	}
	defer source.Close()
	held := f.Store.Look()
	if f.object(held.ObjectToReplacing(how, r.end, source.System)) {
		return nil
	}
	f.disconnect()
	f.Archive.Rescue(t.Current, how == decide.Rewind)
	had := cmp.Or(r.end.Timeline, data.UnknownTimeline)
	if held.State == data.NoData {
		had = 0
	}
	cut := func() error { return f.startCutting(t, had) }
	defer f.Role.Update(func(cur *role.Standing) { cur.Cutting = 0 })
	if how == decide.Rewind {
		diverges := t.Lineage.CommonPrefix(r.end.Own())
		f.Server.Log.Info("this node has WAL that the primary does not have, and that was given up or never acknowledged",
			"from", wal.FormatLSN(diverges), "to", wal.FormatLSN(r.end.LSN), "primary", t.Primary)
		f.tried.Rewinds++
		if err := f.Store.Rewind(source, r.end.Timeline, diverges, cut); err != nil {
			return err
		}
		f.Server.Log.Info("rewound the data to match the primary", "primary", t.Primary, "epoch", t.Epoch(), "took",
			time.Since(began))
		if err := source.Flush(); err != nil {
			f.Server.Log.Warn("the rewound data may have to wait for the primary's next WAL", "error", err)
		}
		return nil
	}
	if r.Usable && !r.Ordered {
		f.Server.Log.Warn("this replica cannot follow; it keeps its data until a new copy is complete", "refusal", r.Refusal)
	}
	room := health.Room(f.Server.Home)
	f.overflow = overflow{}
	if err := f.Store.Copy(source, cut); err != nil {
		if process.OutOfSpace(err.Error()) {
			for dir, free := range health.Room(f.Server.Home) { // something else may have filled the disk meanwhile
				room[dir] = min(room[dir], free)
			}
			f.overflow = overflow{err, time.Now(), room}
		}
		return fmt.Errorf("copy the data of node %d at %s: %w", t.Primary, t.Address, err)
	}
	f.tried = decide.Attempts{}
	f.Role.Update(func(cur *role.Standing) { cur.Recopy = 0 })
	f.Server.Log.Info("copied the data of the primary", "primary", t.Primary, "epoch", t.Epoch(),
		"took", time.Since(began))
	return nil
}

// startCutting announces that the data is about to change to follow t, and stops the server. It fails if a
// later epoch is fenced, and a later Fence fails until the change is over. had is the last timeline of which
// this node has a record.
func (f *Follower) startCutting(t role.Target, had protocol.Epoch) (err error) {
	f.Role.Update(func(cur *role.Standing) {
		if cur.Fence > t.Epoch() || !t.Named() {
			err = fmt.Errorf("epoch %d is over", t.Epoch())
			return
		}
		cur.Cutting, cur.Cuts = t.Epoch(), cur.Cuts+1
	})
	if err == nil {
		err = f.Store.StartRejoin(had)
	}
	if err == nil {
		f.Server.Stop(process.FastShutdown, process.ShutdownLimit)
		err = errors.Join(f.Store.UpdateRejoin(f.Role.Look().Target), f.Server.StopLeftover())
	}
	return err
}

// Unblocker removes what holds up the replay of WAL. Until the replay continues, a replica cannot be
// promoted, and cannot follow a new primary either.
type Unblocker struct {
	blind time.Time // since when the server has not said what it waits for
}

// Unblock ends the transactions that the replay waits for. If the server does not say whether there
// are any, signals end all sessions.
func (u *Unblocker) Unblock(ctx context.Context, quick *session.Session) {
	s := quick.Server
	rows, err := quick.Query(ctx, session.QuickPatience, `SELECT pg_terminate_backend(pid) FROM pg_stat_get_activity(NULL)
		WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND xact_start IS NOT NULL AND `+health.ReplayWaits)
	if len(rows) > 0 {
		s.Log.Warn("ended transactions on this replica that held up the replay of WAL", "number", len(rows))
	}
	switch {
	case err == nil || ctx.Err() != nil || !s.Ready():
		u.blind = time.Time{}
	case u.blind.IsZero():
		u.blind = time.Now()
	case time.Since(u.blind) > pace.PatienceShort:
		u.blind = time.Time{}
		s.Log.Warn("ending all sessions on this replica, which may hold up the replay of WAL", "reason", err)
		process.SignalAll(append(process.OfClients(s.Data()), process.OfSlotSync(s.Data())...), syscall.SIGTERM)
	}
}
