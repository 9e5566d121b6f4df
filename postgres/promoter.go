package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/protocol"
)

// promoter makes the server primary. Each round observes, decides with decide.Promotion, and takes one step.
type promoter struct {
	db      *DB
	primacy *primacy
	at      protocol.Position // where the WAL ends

	launch   launch           // for the next start
	empty    []protocol.Epoch // timelines without records, which the next start removes
	server   *process.Postmaster[launch]
	unfit    bool // see decide.PromotionState
	replay   replayWatch
	failures int
	failure  error            // the last one
	unused   []protocol.Epoch // the epochs before this one that have no timeline
}

// run returns when the server is primary, with the epochs before this one that have no timeline.
func (p *promoter) run(ctx context.Context) (_ []protocol.Epoch, err error) {
	s, quorum := p.db.server, p.primacy.Quorum
	if p.empty, err = s.wal().TimelinesAfter(p.at.Timeline); err != nil {
		return nil, err
	}
	p.launch, p.replay = launch{quorum: quorum}, replayWatch{looked: time.Now()}
	if p.server = s.postmaster.Current(); p.server != nil {
		p.launch.lowering, p.launch.keepsSlots = p.server.Launch.lowerable, true
		p.unfit = p.launch.lowering || len(p.empty) > 0 || !p.server.Launch.counts(quorum)
	}
	var helping sync.WaitGroup
	defer helping.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	helping.Go(func() {
		for u := (unblocker{}); sleep(ctx, unblockEvery) == nil; {
			s.endSlotSync()
			u.unblock(ctx, p.db.quick)
		}
	})
	for err == nil {
		switch decide.Promotion(p.observe()) {
		case decide.Rest:
			return p.unused, nil
		case decide.GiveUp:
			err = p.failure
		case decide.Abandon:
			err = fmt.Errorf("the promotion of PostgreSQL has stood still for %s: see %s", replayPatience, s.path(logFile))
		case decide.StopServer:
			p.stop()
		case decide.Start:
			err = p.start(ctx)
		case decide.Promote:
			err = p.db.during(p.primacy, p.promote)
		default:
			err = sleep(ctx, promotePoll)
		}
	}
	return nil, err
}

func (p *promoter) observe() decide.PromotionState {
	s := p.db.server
	if p.server != nil && p.server != s.postmaster.Current() {
		p.fail(cmp.Or(p.db.look().crash, errors.New("PostgreSQL was stopped")))
	}
	p.replay.observe(time.Now(), 0, p.server != nil, func() string { return process.ReplayWork(s.path(dataDir)) },
		func() bool { return false })
	if p.server == nil {
		return decide.PromotionState{Failures: p.failures, Standby: files.Exists(s.dataPath(standbyFile))}
	}
	o := decide.PromotionState{Running: true, Unfit: p.unfit, Told: p.server.Promoted.Load(),
		Asking: p.db.relay.Progress().Asking, Stuck: p.replay.still > replayPatience}
	o.Primary = o.Told && s.inProduction()
	o.Ready = s.postmaster.Status(p.server) == "ready"
	return o
}

// fail notes a server that has ended or has not started. The next one keeps the limits of the last primary.
func (p *promoter) fail(err error) {
	p.server, p.unfit, p.failures, p.failure = nil, false, p.failures+1, err
	p.launch.lowering = false
}

func (p *promoter) stop() {
	p.db.log.Info("restarting PostgreSQL for its promotion", "quorum", p.primacy.Quorum,
		"lower_limits", p.launch.lowering, "timelines_without_records", p.empty)
	p.db.server.postmaster.Stop(process.FastShutdown, shutdownLimit)
	p.server, p.unfit = nil, false
}

// start starts the server. It returns an error only if the promotion has ended.
func (p *promoter) start(ctx context.Context) error {
	err := p.db.during(p.primacy, func() error {
		p.db.update(func() { p.db.crash = nil })
		return p.db.store.startReplica(ctx, p.launch, p.empty)
	})
	p.empty = nil
	if p.server = p.db.server.postmaster.Current(); err != nil || p.server == nil {
		p.fail(cmp.Or(err, p.db.look().crash, errors.New("PostgreSQL was stopped")))
	}
	if ctx.Err() != nil {
		return cmp.Or(err, context.Cause(ctx))
	}
	return nil
}

func (p *promoter) promote() (err error) {
	s := p.db.server
	if p.unused, err = s.wal().Reserve(p.at.Timeline, p.primacy.Epoch); err != nil {
		return err
	}
	return s.postmaster.Promote(p.server)
}
