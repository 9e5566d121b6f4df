package postgres

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// stopWritesLimit is how long a shutdown for a switchover may take, replicas included.
	stopWritesLimit = 4 * time.Second
	// quickCheckpoint is the time of a checkpoint that leaves little for the one of the shutdown.
	quickCheckpoint = 500 * time.Millisecond
	// consumerGrace is how long backups, logical consumers and other standbys may delay that shutdown.
	consumerGrace = 500 * time.Millisecond
	// stallLimit is how long that shutdown may send nothing to the other nodes, unless it writes its checkpoint.
	stallLimit = time.Second
	// shutdownPoll is the time between two looks at that shutdown.
	shutdownPoll = 50 * time.Millisecond
	// resumeLimit is how long ResumeWrites waits until the server accepts connections.
	resumeLimit = 5 * time.Second
)

// planned is what the earlier steps of a handover have told StopWrites.
type planned struct {
	to        protocol.NodeID // the next primary, if it is known
	stays     bool            // no other node takes over
	drainEnds time.Time
}

// PrepareHandover implements failover.Drainer. It writes checkpoints until they are quick or get no quicker, so that
// the one of the shutdown is short.
func (db *DB) PrepareHandover(ctx context.Context, h failover.Handover) error {
	db.update(func() { db.planned = planned{to: h.To, stays: h.To == protocol.NoNode} })
	db.holdWAL(ctx)
	h.Progress("writing a checkpoint")
	for last := forever; ; {
		began := time.Now()
		_, err := db.chores.query(ctx, forever, "CHECKPOINT")
		took := time.Since(began)
		if err != nil && ctx.Err() != nil && last == forever {
			return fmt.Errorf("PostgreSQL still writes a checkpoint after %v; it goes on, and `aiondb-ha node drain` "+
				"would wait for it: %w", took.Round(time.Second/10), context.Cause(ctx))
		}
		// The checkpoints only shorten the shutdown, so a refusal does not matter.
		if deadline, has := ctx.Deadline(); err != nil || took < quickCheckpoint || took > last/2 ||
			has && time.Until(deadline) < took {
			return nil
		}
		last = took
		h.Progress(fmt.Sprintf("writing another checkpoint, because the last one took %v", took.Round(time.Second/10)))
	}
}

// StopWrites implements failover.WriteStopper. PostgreSQL cannot hold back writes, so its sessions
// are ended and it is shut down. It sends all WAL to the replicas first.
func (db *DB) StopWrites(ctx context.Context) error {
	if err := db.lock(ctx); err != nil {
		return err
	}
	defer db.unlock()
	now := db.look()
	if now.primacy == nil || now.phase != serving {
		return errors.New("PostgreSQL does not run as a primary")
	}
	db.update(func() {
		if db.phase, db.planned = handingOver, (planned{}); !now.planned.stays {
			db.led = 0
		}
	})
	db.awaitStreams(ctx, now.primacy.Quorum, now.planned.to)
	senders := db.endSessions(ctx, now.primacy.Quorum, now.planned.drainEnds)
	watching, stop := context.WithCancel(db.ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() { db.hurryShutdown(watching, now, senders) })
	inTime := db.server.postmaster.Stop(process.FastShutdown, stopWritesLimit)
	stop()
	if watcher.Wait(); !inTime {
		db.log.Warn("PostgreSQL did not shut down in time for the switchover, and was stopped at once")
	}
	if now.primacy.current.Err() != nil {
		return errors.New("the primacy ended meanwhile")
	}
	return nil
}

// hurryShutdown keeps a shutdown from waiting for a receiver of WAL or an archive that has stalled, until ctx ends.
func (db *DB) hurryShutdown(ctx context.Context, now standing, senders []backend) {
	s, began := db.server, time.Now()
	var consumers []*os.Process // unlike an ID, a Process never means a later process
	for _, b := range senders {
		if s.names().Node(now.primacy.Quorum, b.name) != protocol.NoNode {
			continue
		}
		if p, err := os.FindProcess(b.pid); err == nil {
			consumers = append(consumers, p)
		}
	}
	for sent, flowed := db.usher.Taken(), began; sleep(ctx, shutdownPoll) == nil; {
		if time.Since(began) >= consumerGrace {
			for _, p := range consumers { // again and again, because its farewell can block on the same full socket
				_, _ = p.Signal(syscall.SIGTERM), p.Signal(syscall.SIGCONT) // an error means that it has ended
			}
		}
		if more := db.usher.Taken(); more != sent {
			sent, flowed = more, time.Now()
		}
		// A server that starts again as primary waits for its checkpoint, because a recovery would take longer.
		control, err := wal.ReadControlHead(s.path(dataDir))
		if err == nil && time.Since(flowed) >= stallLimit &&
			(control.Clean() || control.State == wal.InProduction && !now.planned.stays) {
			db.log.Warn("the shutdown of PostgreSQL has stalled, so it is stopped at once", "checkpoint", control.Clean())
			s.postmaster.Signal(process.ImmediateShutdown)
			return
		}
	}
}

// ResumeWrites implements failover.WriteStopper. It waits until the server accepts connections, because proxies are
// told so next.
func (db *DB) ResumeWrites() {
	if db.lock(db.ctx) != nil {
		return
	}
	defer db.unlock()
	db.update(func() { db.planned = planned{} })
	now := db.look()
	p := now.primacy
	if p == nil || now.phase != handingOver {
		return
	}
	err := db.during(p, func() error {
		db.update(func() { db.phase, db.led = serving, p.Epoch })
		return db.server.start(p.current, launch{quorum: p.Quorum, primary: true})
	})
	if err != nil && p.current.Err() == nil {
		p.fail(fmt.Errorf("start PostgreSQL again: %w", err))
	}
	ctx, cancel := context.WithTimeout(p.current, resumeLimit)
	defer cancel()
	for err == nil && db.server.postmaster.Running() && !db.server.postmaster.Ready() {
		err = sleep(ctx, promotePoll)
	}
}

// restartPrimary restarts the server of a primacy, after a drain if a driver has promoted it.
func (db *DB) restartPrimary(ctx context.Context, p *primacy) error {
	if p.Restart != nil {
		return p.Restart(ctx)
	}
	if err := db.PrepareHandover(ctx, failover.Handover{Progress: func(string) {}}); err != nil {
		return err
	}
	defer db.ResumeWrites()
	return db.StopWrites(ctx)
}

// settle leaves the data of the last primary of a cluster as after a clean shutdown, which pg_upgrade
// demands. Its server was stopped at once when the quorum went. The checkpoint continues the timeline
// that only this node writes, and no client can connect meanwhile.
func (db *DB) settle(led protocol.Epoch) {
	s := db.server
	s.postmaster.Stop(process.ImmediateShutdown, process.KillAfter)
	if end, err := db.store.wal.End(); err != nil || end.Timeline != led {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	err := files.Remove(s.dataPath(standbyFile))
	if err == nil {
		err = s.alone(ctx, s.path(dataDir), "")
	}
	if err != nil {
		db.log.Warn("cannot leave the data as after a clean shutdown; the next start recovers", "error", err)
	}
}
