package primary

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A replica has a copy of each slot of the primary's users. The node makes those of physical slots, which are only a
// name and a position. PostgreSQL makes those of logical slots, and the node only helps it to begin.
const (
	// compareAfter is how old the last look at the primary's slots must be for the next one. Each costs a login there.
	compareAfter = 5 * pace.PollSlow / 2

	// allOriginals lists the slots of users. Its first row is f on a primary.
	allOriginals = `SELECT pg_is_in_recovery();
		SELECT slot_name, CASE WHEN wal_status <> 'lost' THEN restart_lsn END, active, slot_type FROM pg_replication_slots
		WHERE NOT temporary AND NOT starts_with(slot_name, '` + stream.MemberPrefix + `')`
	// logicalOriginals lists the logical ones, with catalog_xmin as a transaction ID of 64 bits. For that, next only has
	// to be later by less than 2^32.
	logicalOriginals = `SELECT slot_name, restart_lsn, next - ((next - catalog_xmin::text::int8) & 4294967295),
		plugin, confirmed_flush_lsn
		FROM pg_replication_slots, (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::int8 + 1073741824) n(next)
		WHERE failover AND NOT temporary AND invalidation_reason IS NULL AND confirmed_flush_lsn IS NOT NULL ORDER BY 1`
)

// slotName matches what PostgreSQL allows, and what a statement can contain as it is.
var slotName = regexp.MustCompile(`^[a-z0-9_]{1,63}$`)

// comparison is the last look at the slots of a primary.
type comparison struct {
	target   context.Context
	server   *process.Postmaster
	due      time.Time // the next one
	rests    bool      // there was nothing to copy, so the next one waits for Announce
	answered bool
	warnings codes.List
	lacking  []string // logical slots
}

// retryAfter returns the pause after askOriginals has failed. A session that waits for a lock stays on the primary.
func retryAfter(err error) time.Duration {
	if errors.Is(err, context.DeadlineExceeded) {
		return pace.PatienceLong
	}
	return pace.PollSlow
}

// askOriginals returns the physical slots of a primary, and the rows of logicalOriginals if this server copies those.
// named has all its logical slots.
func (sl *Slots) askOriginals(t role.Target, l process.Launch) (physical map[string]slot, logical [][]string,
	named []string, _ error) {
	ctx, cancel := context.WithTimeout(t.Current, sl.Server.Distances.To(t.Primary).Work())
	defer cancel()
	query := allOriginals
	if l.SyncsSlots() {
		query += "; " + logicalOriginals
	}
	rows, err := sl.Peers.Ask(ctx, t.Peer(), query)
	if err != nil {
		return nil, nil, nil, err
	} else if len(rows) == 0 || !slices.Equal(rows[0], []string{"f"}) {
		return nil, nil, nil, fmt.Errorf("the server of node %d is not primary", t.Primary)
	}
	physical = map[string]slot{}
	for _, r := range rows[1:] {
		if len(r) != 4 {
			logical = append(logical, r)
		} else if r[3] == "logical" {
			named = append(named, r[0])
		} else if slotName.MatchString(r[0]) {
			physical[r[0]] = slot{name: r[0], restart: wal.LSNOrZero(r[1]), active: r[2] == "t"}
		}
	}
	return physical, logical, named, nil
}

// copyPlan is what brings the copies of physical slots in order.
type copyPlan struct {
	names      []string // of all copies, old and new; they are recorded first
	statements []string
	placed     []slot // these get their positions afterwards, from place
	warnings   codes.List
}

// planCopies compares the physical slots of a replica with the originals, which are nil if the primary was not asked.
//
// A copy keeps no more WAL than the limit, so that a forgotten slot fills no disk but the primary's. A slot that a user
// has made on the replica stays as it is.
func planCopies(v slotView, originals map[string]slot, hasWAL func(protocol.LSN) bool) (p copyPlan) {
	p.names = slices.Clone(v.copied)
	own := map[string]slot{}
	for _, s := range v.slots {
		own[s.name] = s
		if _, stays := originals[s.name]; stays || s.active || !slices.Contains(v.copied, s.name) {
			continue
		} else if originals != nil {
			p.statements = append(p.statements, dropSlot(s.name))
		} else if s.restart != 0 && s.restart < v.floor() && !s.invalid {
			p.statements = append(p.statements, advanceSlot(s.name, v.floor()))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(originals)) {
		s, exists := own[name]
		switch {
		case exists && (s.logical || !slices.Contains(v.left, name)):
			continue
		case !exists && v.free <= 0:
			p.warnings.Add(codes.PostgresLimitTooLow,
				"a failover would lose the physical slot "+name+": raise max_replication_slots")
			continue
		case !exists:
			v.free--
		}
		if !slices.Contains(p.names, name) {
			p.names = append(p.names, name)
		}
		p.follow(v, s, originals[name], hasWAL)
	}
	return p
}

// follow adds the steps that bring one copy to its original. s is the zero value if there is no copy yet.
func (p *copyPlan) follow(v slotView, s, original slot, hasWAL func(protocol.LSN) bool) {
	name, to := original.name, min(original.restart, v.end)
	if s.active {
		if !original.active {
			p.warnings.Add(codes.PostgresSlotReadOnReplica,
				"the consumer of the slot "+name+" reads from this replica, so the primary's "+
					"slot of that name keeps ever more WAL: connect it to the primary, or give it another slot")
		}
		return
	}
	const lacks = "after a failover to this server, the consumer of the slot %s would miss WAL: let it catch up"
	if to != 0 && to < v.floor() {
		to = v.floor()
		p.warnings.Addf(codes.PostgresSlotCopyBehind, lacks+", or raise aiondb_ha.slot_limit", name)
	} else if to != 0 && to < v.end && !hasWAL(to) {
		p.warnings.Addf(codes.PostgresSlotCopyBehind, lacks, name)
	}
	renew := s.name != "" && (s.invalid || to == 0 && (s.restart != 0 || s.holds))
	if renew {
		p.statements = append(p.statements, dropSlot(name))
	}
	if renew || s.name == "" {
		s = slot{}
		p.statements = append(p.statements,
			fmt.Sprintf("SELECT pg_create_physical_replication_slot('%s', %t)", name, to != 0))
	}
	switch {
	case to == 0:
	case s.restart == 0 || s.restart > to || s.holds: // a replica would pass that horizon on, and stop VACUUM for ever
		p.placed = append(p.placed, slot{name: name, restart: to})
	case s.restart < to:
		p.statements = append(p.statements, advanceSlot(name, to))
	}
}

// place gives a physical slot any position, and takes its horizon away.
func (sl *Slots) place(ctx context.Context, s slot) error {
	ctx, cancel := context.WithTimeout(ctx, pace.Patience)
	defer cancel()
	conn, err := sl.Chores.Connect(ctx, "replication", "true")
	if err != nil {
		return err
	}
	defer conn.Close()
	return report(ctx, conn, s.name, horizon{restart: s.restart})
}

// report sends what a standby says about itself. Nothing else can move a slot back.
func report(ctx context.Context, conn *pgwire.Conn, name string, h horizon) error {
	rows, err := conn.Query(ctx, "IDENTIFY_SYSTEM")
	if err != nil {
		return err
	}
	// Neither call can fail, because the sizes are fixed.
	reply, _ := binary.Append([]byte{'r'}, binary.BigEndian, struct {
		written, flushed, replayed, time protocol.LSN
		asks                             bool
	}{written: h.restart, flushed: h.restart})
	feedback, _ := binary.Append([]byte{'h'}, binary.BigEndian, struct{ time, xmin, catalogXmin uint64 }{
		catalogXmin: h.xmin<<32 | h.xmin>>32}) // the epoch comes last
	return conn.Copy(ctx, `START_REPLICATION SLOT "`+name+`" `+rows[0][2], reply, feedback)
}

// PostgreSQL starts its copy of a logical slot at the replica's present transaction and checkpoint, and keeps it
// temporary until the original has got that far. So the slot of a consumer that is away would never be copied.
// But a copy starts no later than the replica's other slots. The node therefore holds a temporary slot, the anchor,
// at the position of the original. The catalog rows are still there, because the original has kept them on the primary.
const (
	anchorSlot = stream.MemberPrefix + "anchor"
	// anchorFor limits the life of an anchor. PostgreSQL starts the worker that copies slots at most every 10 s.
	anchorFor = 20 * time.Second

	syncWorker = "pg_stat_get_activity(NULL) WHERE backend_type = 'slotsync worker'"
)

// anchor is the life of that slot. The zero value has ended.
type anchor struct {
	held    context.Context
	release context.CancelFunc
	futile  bool // see isFutile
}

// horizon is the oldest WAL and the oldest catalog rows that slots need.
type horizon struct {
	restart protocol.LSN
	xmin    uint64
}

// tendLogical helps PostgreSQL to copy the slots in the rows of logicalOriginals. It returns those that still lack.
func (sl *Slots) tendLogical(t role.Target, theirs [][]string) (lacking []string, err error) {
	ctx, cancel := context.WithTimeout(t.Current, sl.Server.Distances.To(t.Primary).Work())
	defer cancel()
	var needed horizon
	upTo := holdUpTo(append(slices.Clone(t.Lineage), protocol.Segment{Epoch: t.Epoch() + 1}),
		lastForced(sl.Server.Home, sl.Role.Look()))
	look := func() error {
		own, err := sl.Chores.Query(t.Current, pace.Patience, `SELECT slot_name,
			temporary OR invalidation_reason IS NOT NULL, plugin, confirmed_flush_lsn FROM pg_replication_slots WHERE synced`)
		own = slices.DeleteFunc(own, func(row []string) bool { return missesDecision(row, theirs, upTo) })
		lacking, needed = planAnchor(own, theirs, sl.hasWAL)
		return err
	}
	if err := look(); err != nil {
		return nil, err
	}
	if needed != (horizon{}) {
		if err := sl.hurryCopies(ctx, t, needed); err != nil {
			sl.Server.Log.Debug("cannot help PostgreSQL to copy logical slots", "slots", lacking, "error", err)
		}
		if err := look(); err != nil {
			return nil, err
		}
	}
	if needed == (horizon{}) && sl.anchor.held != nil {
		sl.anchor.release()
	}
	if len(lacking) > 0 { // a copy and its original advance from one such record to the next, which may take 15 s
		_, _ = sl.Peers.Ask(ctx, t.Peer(),
			"SELECT pg_log_standby_snapshot() WHERE EXISTS (SELECT FROM pg_replication_slots WHERE failover AND active)")
	}
	return lacking, nil
}

// hurryCopies holds an anchor, and lets PostgreSQL copy the slots.
func (sl *Slots) hurryCopies(ctx context.Context, t role.Target, needed horizon) error {
	if sl.anchor.held == nil || sl.anchor.held.Err() != nil {
		sl.anchor = anchor{}
		sl.anchor.held, sl.anchor.release = context.WithTimeout(t.Current, anchorFor)
		if err := sl.setAnchor(ctx, needed); err != nil {
			sl.anchor.release()
			return err
		}
	}
	if sl.anchor.futile {
		return nil
	}
	err := sl.syncNow(ctx)
	sl.anchor.futile = isFutile(ctx, err)
	return err
}

// isFutile reports whether the result of syncNow leaves the copies to PostgreSQL's worker. An attempt that runs out of
// time keeps the worker from starting, and a wrong setting stays wrong. But a connection to the primary also breaks
// when the stream moves, and the worker then rests for 10 s.
func isFutile(ctx context.Context, err error) bool {
	const invalidParameter, wrongState = "22023", "55000"
	code := pgwire.Code(err)
	return err != nil && (ctx.Err() != nil || code == invalidParameter || code == wrongState)
}

// planAnchor compares the copies of a replica with the rows of logicalOriginals. It returns those that are missing or
// unusable, and what they need as far as the replica has their WAL.
func planAnchor(copies, theirs [][]string, hasWAL func(protocol.LSN) bool) (lacking []string, needed horizon) {
	usable := map[string]bool{}
	for _, row := range copies {
		usable[row[0]] = row[1] == "f"
	}
	for _, row := range theirs {
		if len(row) < 3 || usable[row[0]] {
			continue
		}
		lacking = append(lacking, row[0])
		xmin, err := strconv.ParseUint(row[2], 10, 64)
		if restart := wal.LSNOrZero(row[1]); err == nil && hasWAL(restart) {
			if needed == (horizon{}) {
				needed = horizon{protocol.MaxLSN, math.MaxUint64}
			}
			needed = horizon{min(needed.restart, restart), min(needed.xmin, xmin)}
		}
	}
	slices.Sort(lacking)
	return lacking, needed
}

// setAnchor creates the anchor, and makes PostgreSQL begin its copies again.
func (sl *Slots) setAnchor(ctx context.Context, h horizon) error {
	conn, err := sl.Chores.Connect(ctx, "replication", "true")
	if err != nil {
		return err
	}
	//nolint:staticcheck // the slot lives as long as the connection, which must not be closed during a query
	defer context.AfterFunc(sl.anchor.held, func() { _ = conn.Close() })
	if _, err := conn.Query(ctx, "CREATE_REPLICATION_SLOT "+anchorSlot+" TEMPORARY PHYSICAL"); err != nil {
		return err
	}
	if err := report(ctx, conn, anchorSlot, h); err != nil {
		return err
	}
	_, err = sl.Chores.Query(ctx, pace.Patience, fmt.Sprintf("SELECT pg_terminate_backend(pid, %d) FROM %s",
		pace.PatienceBrief.Milliseconds(), syncWorker))
	return err
}

// syncNow does the work of PostgreSQL's worker while that waits for its next start. A promotion waits for this
// statement, so the server must notice at once when ctx closes the connection.
func (sl *Slots) syncNow(ctx context.Context) error {
	conn, err := sl.Chores.Connect(ctx, "client_connection_check_interval", pace.PollBusy.String())
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.Query(ctx, "SELECT pg_sync_replication_slots() WHERE NOT EXISTS (SELECT FROM "+syncWorker+")")
	return err
}

func (sl *Slots) hasWAL(at protocol.LSN) bool { return wal.Has(sl.Server.Data(), at) }

// describeLack returns the warning of a replica that lacks logical slots.
func describeLack(lacking []string) string {
	return "a failover would lose the logical slot " + strings.Join(lacking, ", ") + ": PostgreSQL has not copied it to " +
		"this server yet; if that lasts, let its consumer read on"
}

// CopyNow compares the slots of this replica with the primary's. It fails if it cannot, or lacks a logical one.
func (sl *Slots) CopyNow(ctx context.Context) error {
	now, p := sl.Role.Look(), sl.Server.Current()
	if !p.Ready() {
		return errors.New("PostgreSQL accepts no connections")
	}
	sl.tending.Lock()
	defer sl.tending.Unlock()
	sl.compared = comparison{}
	if _, err := sl.tend(ctx, now, p.Launch); err != nil {
		return err
	} else if !sl.compared.answered {
		return errors.New("it could not compare its slots with the primary's")
	} else if len(sl.compared.lacking) > 0 {
		return errors.New(describeLack(sl.compared.lacking))
	}
	return nil
}

// Announce tells the other nodes that this primary has slots, because a replica that has seen none does not ask
// again. One goroutine calls it.
func (sl *Slots) Announce(ctx context.Context) {
	now := sl.Role.Look()
	if now.Primacy == nil || !sl.hasOriginals.Load() {
		sl.announceAt = time.Time{}
		return
	} else if time.Now().Before(sl.announceAt) {
		return
	}
	var orders sync.WaitGroup
	var missed atomic.Bool
	for _, id := range slices.AppendSeq(slices.Clone(now.Quorum.Nodes), maps.Keys(now.Kept())) {
		if id == sl.Server.Node {
			continue
		}
		orders.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, sl.Server.Distances.To(id).Work())
			defer cancel()
			if sl.OrderCopies(ctx, id) != nil && ctx.Err() == nil { // for a timeout, see retryAfter
				missed.Store(true)
			}
		})
	}
	orders.Wait()
	if sl.announceAt = time.Now().Add(pace.PatienceLong); missed.Load() {
		sl.announceAt = time.Now().Add(pace.Patience)
	}
}

// awaitCopies has the successor of this primary copy the slots. It fails only for a logical slot, whose consumer would
// have to load all data again.
func (h *Handover) awaitCopies(ctx context.Context, plan failover.Handover) error {
	var v slotView
	p := h.Server.Current()
	if plan.To == protocol.NoNode || p == nil || !h.Slots.Peers.Trusted || askSlots(ctx, h.Chores, &v) != nil {
		return nil //nolint:nilerr // a primary that answers no query has to hand over all the more
	}
	logical := p.Launch.SyncsSlots() && slices.ContainsFunc(v.slots, func(s slot) bool { return s.ofUser() && s.failover })
	if !logical && !slices.ContainsFunc(v.slots, slot.isOriginal) {
		return nil
	}
	d := h.Server.Distances.To(plan.To)
	patience := d.Work()
	if logical {
		patience = d.Extend(pace.PatienceLong)
	}
	if deadline, has := ctx.Deadline(); has { // the checkpoint needs the rest
		patience = min(patience, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	plan.Progress(fmt.Sprintf("waiting for node %d to copy the replication slots", plan.To))
	lack := errors.New("it has not answered in time")
	for pause := time.Duration(0); role.Sleep(ctx, pause) == nil; pause = min(pace.Retry.After(pause), pace.PollSlow) {
		err := h.Slots.OrderCopies(ctx, plan.To)
		if err == nil {
			return nil
		} else if ctx.Err() == nil {
			lack = err
		}
		if strings.HasSuffix(err.Error(), stream.UnknownOrder) { // that node's status warns of a logical slot
			logical = false
			break
		}
	}
	if logical {
		return fmt.Errorf("node %d is not ready for the logical slots: %w. Try again, choose another node, or drop the slot",
			plan.To, lack)
	}
	h.Server.Log.Warn("the next primary may lack replication slots", "node", plan.To, "reason", lack)
	return nil
}
