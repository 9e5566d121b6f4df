// Package archive keeps the operator's WAL archive complete. A primary's server archives its own timeline. The Keeper
// records what the archive has accepted, and sends what no server would: the files that an earlier primary has left,
// those that block the server's queue, and the history files of skipped epochs. Package archiving decides.
package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/internal/plan/archiving"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// flushTimeout is how long Flush waits for an archive that fails. The server's archiver has tried three times by then.
const flushTimeout = 10 * time.Second

// Keeper is the owner of the archive on one node. It is safe for concurrent use.
type Keeper struct {
	Cluster role.Shared[archiving.Peers] // zero: the engine has no node, and learns nothing from others

	role      *role.State
	server    *process.Server
	spool     *spool
	sender    sender
	wake      role.Bell
	report    role.Shared[report]
	restoring sync.Mutex // see restorePartialFiles

	mu       sync.Mutex // held during a round; guards the rest
	observer observer
	attempts archiving.Attempts
	sending  *job      // nil: none
	failure  error     // of the last job that has failed
	holed    time.Time // since when each round has seen a hole; zero: the last has not
}

// New returns the keeper of a server that has not started yet.
func New(locator *data.Locator, peers *session.Peers, chores *session.Session) *Keeper {
	s := locator.Server
	k := &Keeper{role: locator.Role, server: s, spool: &spool{home: s.Home}, wake: role.NewBell()}
	k.sender = sender{server: s, chores: chores, spool: k.spool}
	k.observer = observer{locator: locator, peers: peers, spool: k.spool, sender: k.sender, memory: load(s.Home)}
	if locator.Store.Look().Rejoin != nil { // an operator may have restored a backup
		k.observer.forgetMarks()
	}
	return k
}

// Run makes rounds until the node closes.
func (k *Keeper) Run() {
	var sending sync.WaitGroup
	defer sending.Wait()
	for ctx := k.role.Life; ctx.Err() == nil; {
		k.mu.Lock()
		if j := k.round(ctx); j != nil {
			k.sending = j
			sending.Go(func() { k.finish(ctx, *j, k.sender.send(ctx, *j)) })
		}
		pause := k.observer.pause()
		k.mu.Unlock()
		_ = k.wake.Wait(ctx, pace.Next(k.server.Node, pause))
	}
}

// Promoted notes a primacy, which may end before the next round. It does not block.
func (k *Keeper) Promoted(epoch protocol.Epoch) {
	if p := k.server.Current(); p != nil && p.Launch.ArchiveMode() != "off" {
		k.observer.promoted.Update(func(all *[]protocol.Epoch) { *all = append(*all, epoch) })
	}
}

// Note returns what this node tells the others; see archiving.Engine.
func (k *Keeper) Note() []byte {
	if note := k.report.Look().note; note != nil {
		return note
	}
	return []byte("{}")
}

// State returns how far the archive is complete, or nil unless this node is a primary that archives.
func (k *Keeper) State() *protocol.ArchiveState { return k.report.Look().state }

// Warnings returns the findings about the archive.
func (k *Keeper) Warnings() codes.List { return k.report.Look().warnings }

// Retains returns from where the server must keep its WAL, and how many segments wait there. It returns 0 until that
// is known.
func (k *Keeper) Retains() (from protocol.LSN, segments uint64) {
	r := k.report.Look()
	return r.keepFrom, r.kept
}

// TakeQueue spools what the server had not archived when it ceased to be primary. As a replica it would remove those
// files at the limit of its slot. A failure only warns, because commits may be waiting for this replica.
func (k *Keeper) TakeQueue(ctx context.Context) {
	names, err := k.spool.queue()
	if err == nil && len(names) > 0 {
		var mode string
		if p := k.server.Current(); p != nil {
			mode = p.Launch.ArchiveMode()
		} else {
			mode, err = conf.Show(ctx, k.server.Home, "archive_mode")
		}
		if mode == "on" { // with "always", replicas archive
			err = k.spool.take(ctx, names...)
		}
	}
	k.warnUnkept(ctx, err)
}

// Rescue spools the files that the archive lacks, before a copy or a rewind replaces the data. A rewind brings back the
// files that the primary has.
func (k *Keeper) Rescue(ctx context.Context, rewind bool) {
	k.TakeQueue(ctx)
	k.mu.Lock()
	defer k.mu.Unlock()
	o := &k.observer
	if o.glance(k.Cluster.Look()); o.archives() || o.mode == "" && o.memory.Since != 0 {
		if s, err := o.observe(ctx); err == nil { // unreadable WAL is a reason for a copy
			keep := archiving.Decide(s.View).Keep
			if rewind {
				keep = keep.Without(s.Others[s.Primary].Offers)
			}
			k.warnUnkept(ctx, k.spool.take(ctx, s.names(slices.Collect(keep.All()))...))
		}
	}
	o.forgetMarks()
	o.memory.save(k.server.Home)
}

func (k *Keeper) warnUnkept(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil {
		k.server.Log.Error("cannot keep WAL for the archive, which now depends on the other nodes", "error", err)
	}
}

// ReserveUnused writes the placeholders for the epochs that a replica on a timeline skips to follow a lineage. With
// archive_mode = always it writes all of them, because the server would archive those that it fetches.
func (k *Keeper) ReserveUnused(current protocol.Epoch, lineage protocol.Lineage) error {
	p := k.server.Current()
	_, err := k.server.WAL().ReserveUnused(current, lineage, p != nil && p.Launch.ArchiveMode() == "always")
	return err
}

// login starts a session for another node.
type login = func(context.Context, pgwire.Startup) (net.Conn, []byte, error)

// WithPartialFiles returns a login whose WAL sender can read the files that an archiving server has renamed at its
// promotion.
func (k *Keeper) WithPartialFiles(next login) login {
	return func(ctx context.Context, hello pgwire.Startup) (net.Conn, []byte, error) {
		if err := k.restorePartialFiles(); err != nil {
			k.server.Log.Warn("cannot restore a partial WAL file, so a late replica may need a new copy", "error", err)
		}
		return next(ctx, hello)
	}
}

func (k *Keeper) restorePartialFiles() error {
	if p := k.server.Current(); p != nil && p.Launch.ArchiveMode() == "off" {
		return nil
	}
	k.restoring.Lock()
	defer k.restoring.Unlock()
	return wal.RestorePartials(k.server.Data(), k.server.Account())
}

// Try ends the current segment of a running primary, and calls Flush. An idle archive would otherwise pass untried.
func (k *Keeper) Try(ctx context.Context) error {
	const end = "SELECT pg_switch_wal() WHERE current_setting('archive_mode') <> 'off'"
	if _, err := k.sender.chores.Query(ctx, stuckAfter, end); err != nil {
		return fmt.Errorf("end a WAL file for the archive: %w", err)
	}
	return k.Flush(ctx)
}

// Flush waits until the archive has the files that are complete now. This node must be the primary, whose server may
// have stopped for an upgrade. Flush fails if the archive makes no progress.
func (k *Keeper) Flush(ctx context.Context) error {
	var awaited archiving.Set
	for began, moved := time.Now(), time.Now(); ; {
		k.mu.Lock()
		k.observer.busy = true
		k.attempts.Hurry(began)
		k.mu.Unlock()
		k.wake.Ring()
		if err := role.Sleep(ctx, pace.Tick); err != nil {
			return fmt.Errorf("wait for the WAL archive: %w", err)
		}
		r := k.report.Look()
		if r.off {
			return nil
		}
		if r.state != nil && r.at.After(began) {
			if awaited == nil {
				awaited = r.owed
			}
			if left := awaited.Within(r.owed); len(left) == 0 {
				return nil
			} else if left.Count() < awaited.Count() {
				awaited, moved = left, time.Now()
			}
		}
		if still := time.Since(moved); still > stuckAfter || r.trouble != "" && still > flushTimeout {
			return errors.New("the WAL archive is not complete: " + cmp.Or(r.trouble, "see whether archive_command hangs"))
		}
	}
}
