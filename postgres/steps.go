package postgres

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// act takes a step.
func (f *follower) act(next decide.Step, r round) error {
	t := r.standing.target
	switch next {
	case decide.Keep:
		f.server.postmaster.Stop(process.FastShutdown, shutdownLimit)
	case decide.Start:
		return f.start(r, false)
	case decide.Admit:
		if r.Restored { // no fence stops the WAL from an archive
			f.server.postmaster.Stop(process.FastShutdown, shutdownLimit)
			f.log.Info("the restored backup has caught up with the primary")
		}
		return f.store.endRejoin()
	case decide.Connect:
		if !r.Rejoining {
			f.server.spoolUnarchived(t.current)
		}
		_ = f.repairRelay() // a failover does not wait for the next review, which reports an error
		if !f.relay.Follow(t.epoch(), t.peer(), !r.Rejoining) {
			return fmt.Errorf("epoch %d is fenced", t.epoch())
		}
	case decide.Unblock:
		f.continueReplay(r)
	case decide.Renew:
		if f.prepareRenewal(r) != nil || !t.named() {
			f.refused = time.Now()
			return nil
		}
		fallthrough
	case decide.Restart:
		f.log.Info("restarting PostgreSQL", "in_advance", next == decide.Renew, "limits_too_low", r.Limited, "hangs", r.Hangs,
			"timelines_without_records", r.unwanted, "fruitless_connections", r.Fruitless, "replay_stuck", r.Stuck)
		if f.tried.Restarts++; r.Stuck {
			f.stuckBefore++
		}
		how := process.FastShutdown
		if r.Stuck { // a clean shutdown would wait for the replay
			how = process.ImmediateShutdown
		}
		f.server.postmaster.Stop(how, shutdownLimit)
		return f.start(r, r.Delayed && next == decide.Restart)
	case decide.Rewind, decide.CopyAgain:
		return f.replace(next, r)
	}
	return nil
}

// prepareRenewal returns nil if the server may restart in advance now.
func (f *follower) prepareRenewal(r round) error {
	t := r.standing.target
	if r.Limited { // its WAL piles up, so it restarts even if commits wait
		return f.server.askLeave(t)
	}
	_, _ = f.chores.query(t.current, shutdownLimit, "CHECKPOINT") // so that the one of the shutdown is short
	if err := f.server.askSpare(t); !errors.Is(err, stream.ErrCannotTell) || !r.ownTurn {
		return err
	}
	return nil
}

// start starts the server. After a crash it first returns that error, so that attempts slow down.
func (f *follower) start(r round, undelayed bool) (err error) {
	if crash := f.look().crash; errors.Is(crash, process.ErrEnded) && !errors.Is(crash, f.reported) {
		f.reported = crash
		if f.tried.Crashes++; f.tried.Crashes >= decide.MaxCrashes {
			return f.server.damaged(crash)
		}
		return crash
	}
	f.worked, f.limitedSince = time.Now(), time.Time{}
	l := launch{quorum: r.standing.quorum, undelayed: undelayed}
	if t := r.standing.target; r.Restored {
		if !t.named() {
			return nil
		}
		if l.catchUp, err = f.prepareCatchUp(t); err != nil || l.catchUp == nil {
			return err
		}
	}
	if err := f.store.startReplica(f.ctx, l, r.unwanted); err != nil {
		return fmt.Errorf("start PostgreSQL: %w", err)
	}
	f.log.Info("started PostgreSQL as a replica")
	return nil
}

// continueReplay ends what holds up the replay. Meanwhile, PostgreSQL connects to no other primary.
func (f *follower) continueReplay(r round) {
	if r.Stalled < unblockEvery { // most replicas need no help
		f.unblocker = unblocker{}
		return
	}
	f.unblocker.unblock(f.ctx, f.quick)
	rows, _ := f.quick.query(f.ctx, quickPatience, "SELECT pg_get_wal_replay_pause_state()") // unblock handles errors
	p := f.server.postmaster.Current()
	if len(rows) == 1 && rows[0][0] == "paused" && p != nil && !f.server.limited(f.ctx, p.Launch) {
		f.log.Warn("continuing the replay of WAL, which somebody has paused, to follow another primary")
		_, _ = f.quick.query(f.ctx, quickPatience, "SELECT pg_wal_replay_resume()")
	}
}

// replace rewinds or copies the data. It is the only place where this engine destroys any.
func (f *follower) replace(how decide.Step, r round) error {
	t, began := r.standing.target, time.Now()
	_ = f.repairRelay() // after an error, the source cannot be opened
	source, err := openSource(f.server, t)
	if err != nil {
		return err
	}
	defer source.close()
	primary, err := source.awaitIdentity()
	if err != nil {
		return err
	}
	data := f.store.look()
	if f.object(data.objectToReplacing(how, r.end, primary.system)) {
		return nil
	}
	f.disconnect()
	f.server.spoolUnarchived(t.current)
	had := cmp.Or(r.end.Timeline, unknownTimeline)
	if data.state == noData {
		had = 0
	}
	cut := func() error { return f.startCutting(t, had) }
	defer f.update(func() { f.cutting = 0 })
	if how == decide.Rewind {
		diverges := t.Lineage.CommonPrefix(r.end.Own())
		f.log.Info("this node has WAL that the primary does not have, and that was never acknowledged",
			"from", wal.FormatLSN(diverges), "to", wal.FormatLSN(r.end.LSN), "primary", t.Primary)
		f.tried.Rewinds++
		if err := f.store.rewind(source, diverges, cut); err != nil {
			return err
		}
		f.log.Info("rewound the data to match the primary", "primary", t.Primary, "epoch", t.epoch(), "took",
			time.Since(began))
		return nil
	}
	if r.Usable && !r.Ordered {
		f.log.Warn("this replica cannot follow; it keeps its data until a new copy is complete", "refusal", r.Refusal)
	}
	if err := f.store.copy(source, cut); err != nil {
		return fmt.Errorf("copy the data of node %d at %s: %w", t.Primary, t.Address, err)
	}
	f.tried = decide.Attempts{}
	f.update(func() { f.recopy = 0 })
	f.log.Info("copied the data of the primary", "primary", t.Primary, "epoch", t.epoch(), "took", time.Since(began))
	return nil
}

// startCutting announces that the data is about to change to follow t, and stops the server. It fails if a
// later epoch is fenced, and a later Fence fails until the change is over. had is the last timeline of which
// this node has a record.
func (f *follower) startCutting(t target, had protocol.Epoch) (err error) {
	f.update(func() {
		if f.fence > t.epoch() || !t.named() {
			err = fmt.Errorf("epoch %d is over", t.epoch())
			return
		}
		f.cutting, f.cuts = t.epoch(), f.cuts+1
	})
	if err == nil {
		err = f.store.startRejoin(had)
	}
	if err == nil {
		f.server.postmaster.Stop(process.FastShutdown, shutdownLimit)
		err = errors.Join(f.store.updateRejoin(f.look().target), f.server.postmaster.StopLeftover())
	}
	return err
}
