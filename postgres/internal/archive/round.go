package archive

import (
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/plan/archiving"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// round observes, decides, tidies the queue and the spool, and returns the next file to send, if any.
func (k *Keeper) round(ctx context.Context) *job {
	o := &k.observer
	if !o.glance(k.Cluster.Look()) || o.mode == "" || o.archives() && o.quiet() {
		return nil
	}
	o.read = time.Now()
	defer o.memory.save(k.server.Home)
	if !o.archives() {
		o.noteOff(ctx)
		k.report.Set(k.reportOff())
		o.busy = len(k.Warnings()) > 0
		return nil
	}
	s, err := o.observe(ctx)
	if err != nil {
		k.report.Set(k.reportUnread(err))
		return nil
	}
	if s.progress {
		k.attempts.Accepted(time.Now())
	}
	k.attempts.Forget(func(name string) bool {
		f, is := s.file(name)
		return (!is || s.Record.Files.Has(f)) && !slices.Contains(s.spooled, name) && !slices.Contains(o.queue, name) &&
			!slices.Contains(k.ownHistories(s), name)
	})
	s.Refused, s.Failing = s.set(k.attempts.Refused()), k.attempts.Failing(time.Now())
	s.Overdue = s.set(k.attempts.Overdue(time.Now()))
	plan := archiving.Decide(s.View)
	o.memory.learn(archiving.Record{Horizon: plan.Horizon, Waived: plan.Waived})
	removed, err := k.tidySpool(ctx, s, plan)
	k.report.Set(k.describe(s, plan, errors.Join(err, k.unblock(ctx, s))))

	names := slices.Concat(s.names(plan.Send), k.ownHistories(s), slices.DeleteFunc(slices.Clone(s.spooled),
		func(name string) bool { _, planned := s.file(name); return planned }))
	o.busy = len(plan.Owed)+len(o.queue) > 0 || !s.Settled || s.Failing ||
		slices.ContainsFunc(names, func(name string) bool { return !k.attempts.Hopeless(name) })
	if removed {
		k.wake.Ring()
	} else if name := k.attempts.Next(names, time.Now()); name != "" && k.sending == nil {
		return k.newJob(s, name)
	}
	return nil
}

// ownHistories returns the next history file of a skipped epoch for a replica with archive_mode = always, which may
// have an archive of its own. The order is that of the primary.
func (k *Keeper) ownHistories(s sight) (names []string) {
	if k.observer.mode != "always" || s.Local == s.Primary || !s.follows || !s.Settled {
		return nil
	}
	for f := range s.own.Files(0).Histories().Within(s.marks.Present).Without(s.marks.Done).All() {
		next := archiving.History(protocol.Epoch(f.Number + 1))
		if s.own.Skips(protocol.Epoch(f.Number)) && (s.marks.Done.Has(next) || k.attempts.Tried(s.name(next))) {
			names = append(names, s.name(f))
		}
	}
	return names
}

// unblock takes files out of the server's queue, because the server archives nothing behind a file that fails. A
// segment stays while the whole archive is down: pg_backup_stop takes its mark for proof that the archive has it.
func (k *Keeper) unblock(ctx context.Context, s sight) error {
	o := &k.observer
	taken := slices.DeleteFunc(slices.Clone(o.queue), func(name string) bool {
		f, is := s.file(name)
		switch {
		case k.sending != nil && k.sending.name == name:
			return true
		case !is || f.IsHistory():
			return name != o.failing && !isPlaceholder(k.spool.inWAL(name))
		}
		return !s.Refused.Has(f) && (o.mode == "always" || !s.Record.Files.Has(f))
	})
	if len(taken) == 0 {
		return nil
	}
	defer k.sender.wake(ctx)
	return k.spool.take(ctx, taken...)
}

// tidySpool adds the segments that the archive refuses, and removes the files that it has. It reports whether that has
// outdated the plan. A refused file stays, because it may be the only whole copy.
func (k *Keeper) tidySpool(ctx context.Context, s sight, plan archiving.Plan) (changed bool, err error) {
	err = k.spool.take(ctx, s.names(slices.Collect(plan.Spool.Without(s.set(k.observer.queue)).All()))...)
	if k.sending != nil {
		return false, err
	}
	wanted := s.Log.Files(0)
	for _, name := range s.spooled {
		f, is := s.file(name)
		if is && (s.Record.Files.Has(f) || !wanted.Has(f) && isPlaceholder(k.spool.path(name))) {
			changed, err = true, errors.Join(err, unlessMissing(os.Remove(k.spool.path(name))))
		}
	}
	return changed && err == nil, err
}

// newJob describes the attempt to send a file.
func (k *Keeper) newJob(s sight, name string) *job {
	f, is := s.file(name)
	j := &job{name: name, segment: s.naming, began: time.Now(), primary: k.observer.standing.Primacy != nil,
		inherited: is && !f.IsHistory() && (f.Timeline < s.Log.Epoch() || s.Local != s.Primary),
		skipped:   is && f.IsHistory() && s.Log.Skips(protocol.Epoch(f.Number))}
	isReal := func(path string) bool { return files.Exists(path) && !isPlaceholder(path) }
	if is && f.IsHistory() && s.follows && !isReal(k.spool.path(name)) && !isReal(k.spool.inWAL(name)) {
		var promotions protocol.History
		if history := k.observer.cluster.History; history != nil {
			promotions = history()
		}
		epoch := protocol.Epoch(f.Number)
		_, unused := promotions.Lineage(epoch)
		j.history = wal.FormatHistory(s.Log.Ancestors(epoch, promotions), unused != nil && s.Log.Skips(epoch))
	}
	return j
}

// finish takes the result of a job.
func (k *Keeper) finish(ctx context.Context, j job, err error) {
	defer k.wake.Ring()
	k.mu.Lock()
	defer k.mu.Unlock()
	k.sending, k.observer.busy = nil, true
	if err == nil {
		k.server.Log.Info("archived a file beside the server's queue", "file", j.name)
		k.attempts.Accepted(time.Now())
		if err = k.settle(j.segment, j.name); j.name == k.observer.failing {
			k.sender.wake(ctx)
		}
	}
	if err != nil {
		k.failure = err
		k.attempts.Failed(j.name, j.began, time.Now())
	}
}

// settle records that the archive has a file.
func (k *Keeper) settle(n naming, name string) (err error) {
	o := &k.observer
	// The history files of such a replica may have gone to an archive of its own.
	if f, is := n.file(name); is && (o.leads() || o.mode != "always" || !f.IsHistory()) {
		o.memory.learn(archiving.Record{Files: archiving.SetOf(f)})
		o.memory.save(k.server.Home)
	}
	if err = errors.Join(k.spool.markDone(name), files.Remove(k.spool.path(name))); err == nil {
		k.attempts.Forget(func(other string) bool { return other == name })
	}
	return err
}
