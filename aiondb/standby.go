package aiondb

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
	"github.com/aiondb/aiondb-ha/internal/pace"
)

const (
	// lagLooks is how many times in a row a standby server may be found replaying before it counts as behind: 2 s.
	lagLooks = 20
	// finishPoll is the time between two looks at a standby server that a promotion waits for.
	finishPoll = pace.PollUrgent / 8
)

// standby keeps a warm server on a node that is not primary: one that has loaded the database and follows the mirror.
// Whatever goes wrong with it, a promotion can still start a cold one.
type standby struct {
	db *DB

	mu      sync.Mutex
	current *warm // nil if there is none
	next    *warm // loads while current still follows, and holds DB.aside
	retry   backoff
	quiet   uint64 // mirror.Summary.Quiet at the last step
	failed  bool   // the primary has not heard of the last failure

	loaded       atomic.Bool // current has loaded the database
	lag, failure note
}

// warm is a server that is kept in its recovery.
type warm struct {
	*process
	dir      string
	feed     *mirror.Feed
	behind   int // looks in a row at which it was replaying
	progress progress
}

// run tends the servers until ctx ends.
func (s *standby) run(ctx context.Context) {
	if s.db.cfg.ColdStandby {
		return
	}
	every(ctx, maintenanceInterval, func() {
		if wanted, second := s.step(); wanted {
			s.add(second)
		}
		if s.takeFailure() {
			s.db.alert(ctx)
		}
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drop(s.take())
}

// step feeds the servers, and reports whether another should start. For a second one, it has locked DB.aside.
func (s *standby) step() (wanted, second bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next != nil && !s.follows(s.next) {
		s.drop(s.takeNext())
	}
	if s.current != nil && (!s.follows(s.current) || s.next != nil && s.next.feed.Loaded()) {
		s.drop(s.current)
		s.current = s.takeNext()
	}
	loaded, lag := s.current != nil && s.current.feed.Loaded(), ""
	if loaded {
		s.failure.Store("")
	}
	if loaded && s.current.behind > lagLooks {
		lag = "its standby server is behind in replaying the log"
	}
	s.lag.Store(lag)
	s.loaded.Store(loaded)
	if quiet := s.db.mirror.Summary().Quiet; quiet != s.quiet { // a renewal may have come
		s.quiet, s.retry.next = quiet, time.Now().Add(-time.Nanosecond)
	}
	if s.next != nil || !s.retry.due() || !s.db.isStandby() || s.db.mirror.Summary().Empty() || s.db.changed.Load() != "" {
		return false, false
	}
	second = loaded && s.current.feed.Worn() && s.db.aside.TryLock()
	return second || s.current == nil, second
}

// follows gives a server what is due, and reports whether it is still of use.
func (s *standby) follows(w *warm) bool {
	err := context.Cause(w.alive)
	if err == nil {
		err = w.feed.Step()
	}
	if w.behind++; w.feed.Waiting() || !w.feed.Loaded() {
		w.behind = 0
	}
	if err == nil && w.feed.Loaded() && w.progress.stalled(w.pid, w.feed.Waiting()) {
		err = errStalled
	}
	if errors.Is(err, mirror.ErrOutdated) {
		s.db.logger.Info("replacing the standby server", "reason", err)
	} else if err != nil {
		s.failLocked(err)
	}
	return err == nil
}

// add starts a server. Staging reads the log, so it holds no lock meanwhile.
func (s *standby) add(second bool) {
	w, err := s.start()
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case err != nil:
		s.failLocked(err)
	case !s.db.isStandby():
		s.drop(w)
	case s.current == nil:
		s.current = w
	default:
		s.next = w
		return
	}
	if second {
		s.db.aside.Unlock()
	}
}

func (s *standby) start() (w *warm, err error) {
	db, w := s.db, &warm{}
	if err := os.MkdirAll(db.home(), 0o700); err != nil {
		return nil, err
	}
	if w.dir, err = os.MkdirTemp(db.cfg.Dir, standbyPrefix); err != nil {
		return nil, err
	}
	if w.feed, err = db.mirror.NewFeed(w.dir); err == nil {
		// The server gets the node's role from the log. Given a login, it would hash the password during the failover.
		w.process, err = spawn(db.cfg.Bin, db.env.keptIn(db.home()), db.home(), w.dir, mirror.Login{},
			db.logger.Named("server"))
	}
	if err != nil {
		db.removeWorkingFiles(w.dir)
		return nil, err
	}
	w.notePID(w.dir)
	return w, nil
}

// fail records that a standby server has failed.
func (s *standby) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failLocked(err)
}

func (s *standby) failLocked(err error) {
	s.db.logger.Warn("the standby server has failed, so a promotion starts a new one", "error", err)
	if time.Since(s.retry.next) > pace.RetrySlow.Most {
		s.retry = backoff{}
	}
	s.retry.failed()
	s.failed = true
	s.db.unproven.Store(true)
	s.failure.Store(err.Error())
}

func (s *standby) takeFailure() (failed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	failed, s.failed = s.failed, false
	return failed
}

func (s *standby) takeNext() *warm {
	w := s.next
	if s.next = nil; w != nil {
		s.db.aside.Unlock()
	}
	return w
}

// take removes the servers, and returns the one that is further.
func (s *standby) take() *warm {
	w := s.current
	s.drop(s.takeNext())
	s.current = nil
	s.loaded.Store(false)
	return w
}

func (s *standby) drop(w *warm) {
	if w != nil {
		w.stop()
		w.feed.Close()
		s.db.removeWorkingFiles(w.dir)
	}
}

// promote lets a warm server end its recovery, and passes it to keep. It does nothing if there is none that works.
// It fails only if ctx ends.
func (s *standby) promote(ctx context.Context, keep func(*server)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.take()
	if w == nil {
		return nil
	}
	tail, resumable, err := w.finish(ctx)
	switch {
	case err == nil:
		keep(&server{process: w.process, dir: w.dir, tail: tail, control: &control{addr: w.addr, login: w.feed.Login()}})
		return nil
	case ctx.Err() != nil && resumable:
		s.current = w
		return context.Cause(ctx)
	case ctx.Err() == nil:
		s.failLocked(fmt.Errorf("at the promotion: %w", err))
	}
	s.drop(w)
	return context.Cause(ctx)
}

// finish gives the server the rest of the mirror. After an error, it reports whether the server can go on following.
func (w *warm) finish(ctx context.Context) (tail *mirror.Tail, resumable bool, err error) {
	looked := time.Now()
	pause := func() error {
		if time.Sleep(finishPoll); time.Since(looked) > maintenanceInterval && w.feed.Loaded() {
			if looked = time.Now(); w.progress.stalled(w.pid, false) {
				return errStalled
			}
		}
		return errors.Join(context.Cause(w.alive), context.Cause(ctx))
	}
	if err := w.feed.CatchUp(pause); err != nil {
		return nil, errors.Is(err, context.Cause(ctx)), err
	}
	tail, err = w.feed.Finish(pause)
	return tail, false, err
}
