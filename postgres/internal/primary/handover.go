package primary

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// StopWritesLimit is how long a shutdown for a switchover may take, replicas included. It is a floor for
// decide.Flow.
const StopWritesLimit = 4 * time.Second

// Handover stops the writes of a primary as planned, and resumes them if no other node takes over.
type Handover struct {
	Role          *role.State
	Server        *process.Server
	Starter       *data.Starter
	Quick, Chores *session.Session
	Owner         *Owner
	Usher         *stream.Usher
	Slots         *Slots
}

// Prepare makes the shutdown short. It fails if the server would not start again, because each handover would then
// cost the cluster a server, until no write finds a quorum. It also fails if the successor lacks a logical slot. Both
// errors come last, because a node that shuts down goes on.
func (h *Handover) Prepare(ctx context.Context, plan failover.Handover) error {
	h.Role.Update(func(cur *role.Standing) { cur.Planned = role.Planned{To: plan.To, Stays: plan.To == protocol.NoNode} })
	h.Slots.holdWAL(ctx)
	lack := h.awaitCopies(ctx, plan)
	if err := h.checkpoint(ctx, plan); err != nil {
		return err
	}
	return cmp.Or(process.FindUpdate(h.Server).Obstacle, lack)
}

// checkpoint writes checkpoints until they are quick or get no quicker, so that the one of the shutdown is short.
func (h *Handover) checkpoint(ctx context.Context, plan failover.Handover) error {
	plan.Progress("writing a checkpoint")
	defer time.AfterFunc(pace.Patience, h.Server.Continue).Stop()
	for last := session.Forever; ; {
		began := time.Now()
		_, err := h.Chores.Query(ctx, session.Forever, "CHECKPOINT")
		took := time.Since(began)
		if err != nil && ctx.Err() != nil && last == session.Forever {
			return fmt.Errorf("PostgreSQL still writes a checkpoint after %v; it goes on, and `aiondb-ha node drain` "+
				"would wait for it: %w", took.Round(time.Second/10), context.Cause(ctx))
		}
		// The checkpoints only shorten the shutdown, so a refusal does not matter.
		if deadline, has := ctx.Deadline(); err != nil || took < pace.PatienceBrief || took > last/2 ||
			has && time.Until(deadline) < took {
			return nil
		}
		last = took
		plan.Progress(fmt.Sprintf("writing another checkpoint, because the last one took %v", took.Round(time.Second/10)))
	}
}

// StopWrites ends the sessions and shuts the server down, because PostgreSQL cannot hold back writes. The server
// sends all WAL to the replicas first.
func (h *Handover) StopWrites(ctx context.Context) error {
	if err := h.Role.Lock(ctx); err != nil {
		return err
	}
	defer h.Role.Unlock()
	now := h.Role.Look()
	if now.Primacy == nil || now.Phase != role.Serving {
		return errors.New("PostgreSQL does not run as a primary")
	}
	h.Role.Update(func(cur *role.Standing) {
		if cur.Phase, cur.Planned = role.HandingOver, (role.Planned{}); !now.Planned.Stays {
			cur.Led = 0
		}
	})
	h.Usher.AwaitHandover(ctx, now.Primacy.Epoch, now.Planned.To) // clients go on meanwhile
	senders := drainer{h.Quick}.endSessions(ctx, now.Primacy.Quorum, now.Planned.DrainEnds)
	limit := decide.Flow(StopWritesLimit, h.Server.Distances.To())
	if now.Upgrading {
		h.awaitDecoding(ctx)
		limit += h.Server.Distances.To().Work()
	}
	late := h.laggards(ctx, now)
	watching, stop := context.WithCancel(h.Role.Life)
	var watcher sync.WaitGroup
	watcher.Go(func() { h.hurryShutdown(watching, now, senders, late) })
	inTime := h.Server.Stop(process.FastShutdown, limit)
	stop()
	if watcher.Wait(); !inTime {
		h.Server.Log.Warn("PostgreSQL did not shut down in time for the switchover, and was stopped at once")
	}
	if now.Primacy.Current.Err() != nil {
		return errors.New("the primacy ended meanwhile")
	}
	return nil
}

// askDecoding has a row for each logical consumer that is connected: whether it was sent all WAL.
const askDecoding = `SELECT s.sent_lsn >= pg_current_wal_flush_lsn() FROM pg_stat_get_wal_senders() s
	JOIN pg_get_replication_slots() r ON r.active_pid = s.pid WHERE r.slot_type = 'logical' AND NOT r.temporary`

// awaitDecoding waits until the logical consumers were sent all WAL, because pg_upgrade carries no other slot over. The
// shutdown asks them to confirm it, but it also ends the Gate, which is always a little behind.
func (h *Handover) awaitDecoding(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, h.Server.Distances.To().Work())
	defer cancel()
	rows, _ := h.Quick.Query(ctx, session.Forever, askDecoding) // after any error, pg_upgrade decides
	if len(rows) == 0 || h.Server.Programs().Major < 17 {
		return
	}
	_, err := h.Quick.Query(ctx, session.Forever, "CHECKPOINT") // it flushes the aborts of the drain
	for err == nil {
		if rows, err = h.Quick.Query(ctx, session.Forever, askDecoding); err != nil ||
			!slices.ContainsFunc(rows, func(r []string) bool { return r[0] != "t" }) {
			return
		}
		err = role.Sleep(ctx, pace.PollBusy)
	}
}

// laggardBytes is how much WAL a replica may lack without being a laggard: one message of a WAL sender.
const laggardBytes = 128 << 10

// laggards returns the names of the senders whose replicas are behind, and can get the rest from the next primary.
func (h *Handover) laggards(ctx context.Context, now role.Standing) (names []string) {
	if now.Planned.To == protocol.NoNode && !now.Planned.Stays { // any of them may be that primary
		return nil
	}
	all, _ := h.Quick.Senders(ctx, now.Primacy.Quorum) // without an answer, the shutdown waits for all
	for _, s := range all {
		if s.Member != now.Planned.To && min(s.Written, s.Flushed)+laggardBytes < all.Own() {
			names = append(names, s.Name)
		}
	}
	return names
}

// hurryShutdown keeps a shutdown from waiting for a receiver of WAL or an archive that has stalled, until ctx ends.
// Before an upgrade it lets the shutdown wait for all nodes, because one that lacks the last record needs a full copy.
func (h *Handover) hurryShutdown(ctx context.Context, now role.Standing, senders []backend, late []string) {
	s, began, grace := h.Server, time.Now(), pace.PatienceBrief
	if now.Upgrading {
		grace = decide.Flow(pace.PatienceShort, s.Distances.To())
	}
	var consumers, awaited []*os.Process // unlike an ID, a Process never means a later process
	for _, b := range senders {
		switch p, err := os.FindProcess(b.pid); {
		case err != nil:
		case now.Upgrading && strings.HasPrefix(b.name, stream.MemberPrefix):
			awaited = append(awaited, p)
		case s.Names().Node(now.Primacy.Quorum, b.name) == protocol.NoNode, slices.Contains(late, b.name):
			consumers = append(consumers, p)
		}
	}
	runs := func(p *os.Process) bool { return p.Signal(syscall.Signal(0)) == nil }
	for sent, flowed := h.Usher.Taken(), began; role.Sleep(ctx, pace.Tick) == nil; {
		if time.Since(began) >= grace { // for backups, logical consumers, other standbys and laggards
			for _, p := range consumers { // again and again, because its farewell can block on the same full socket
				_, _ = p.Signal(syscall.SIGTERM), p.Signal(syscall.SIGCONT) // an error means that it has ended
			}
		}
		if more := h.Usher.Taken(); more != sent || slices.ContainsFunc(awaited, runs) {
			sent, flowed = more, time.Now()
		}
		// A server that starts again as primary waits for its checkpoint, because a recovery would take longer.
		control, err := wal.ReadControlHead(s.Data())
		if err == nil && time.Since(flowed) >= s.Distances.To().Answer() &&
			(control.Clean() || control.State == wal.InProduction && !now.Planned.Stays) {
			h.Server.Log.Warn("the shutdown of PostgreSQL has stalled, so it is stopped at once", "checkpoint", control.Clean())
			s.Signal(process.ImmediateShutdown)
			return
		}
	}
}

// ResumeWrites starts the server again. It waits until that accepts connections, because proxies are told so next.
func (h *Handover) ResumeWrites() {
	if h.Role.Lock(h.Role.Life) != nil {
		return
	}
	defer h.Role.Unlock()
	h.Role.Update(func(cur *role.Standing) { cur.Planned = role.Planned{} })
	now := h.Role.Look()
	p := now.Primacy
	if p == nil || now.Phase != role.HandingOver {
		return
	}
	err := h.Owner.during(p, func() error {
		h.Role.Update(func(cur *role.Standing) { cur.Phase, cur.Led = role.Serving, p.Epoch })
		return h.Starter.Start(p.Current, process.Launch{Quorum: p.Quorum, Primary: true})
	})
	if err != nil && p.Current.Err() == nil {
		p.Fail(fmt.Errorf("start PostgreSQL again: %w", err))
	}
	ctx, cancel := context.WithTimeout(p.Current, pace.Patience)
	defer cancel()
	for err == nil && h.Server.Running() && !h.Server.Ready() {
		err = role.Sleep(ctx, stepPoll)
	}
}

// Restart restarts the server of a primacy, after a drain if a driver has promoted it.
func (h *Handover) Restart(ctx context.Context, p *role.Primacy) error {
	if p.Restart != nil {
		return p.Restart(ctx)
	}
	if err := h.Prepare(ctx, failover.Handover{Progress: func(string) {}}); err != nil {
		return err
	}
	defer h.ResumeWrites()
	return h.StopWrites(ctx)
}
