package primary

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// defaultSlotLimit is how much WAL the slot of an absent member, or one that was left on a former
	// primary, may keep. The setting aiondb_ha.slot_limit changes it.
	defaultSlotLimit = 2 << 30
	// replicaMargin is how much replayed WAL a replica keeps, for members that are behind it when it is promoted.
	replicaMargin = 64 << 20
	// spareSlots is how many slots the node leaves free, for pg_basebackup and for users.
	spareSlots = 2
)

// Slots keeps WAL for the members, and gives a replica the slots of the primary's users. It is safe for
// concurrent use.
type Slots struct {
	Role   *role.State
	Server *process.Server
	Peers  *session.Peers
	Chores *session.Session
	// OrderCopies returns the result of CopyNow on another node.
	OrderCopies func(context.Context, protocol.NodeID) error
	// Unarchived returns from where the archive needs the WAL, and how many complete segments it lacks.
	Unarchived func() (protocol.LSN, uint64)

	hasOriginals atomic.Bool // this primary had a slot to announce at the last look
	announceAt   time.Time   // owned by Announce
	usable       atomic.Int32

	tending  sync.Mutex // guards the rest, and the files with the names of slots
	compared comparison
	anchor   anchor
	losses   losses
}

// slot is a row of pg_replication_slots. PostgreSQL allows only letters, digits and underscores in a name.
type slot struct {
	name                    string
	logical, active         bool
	temporary, invalid      bool
	held                    bool         // see data.HeldPrefix
	failover, synced, holds bool         // holds: it keeps VACUUM from removing rows
	restart                 protocol.LSN // 0: it keeps no WAL
}

// ofUser reports whether a slot is neither a node's, nor one that ends with its session.
func (s slot) ofUser() bool { return !s.temporary && !strings.HasPrefix(s.name, stream.MemberPrefix) }

// isOriginal reports whether the nodes copy a slot of a primary.
func (s slot) isOriginal() bool { return s.ofUser() && !s.logical }

func dropSlot(name string) string { return "SELECT pg_drop_replication_slot('" + name + "')" }

func advanceSlot(name string, to protocol.LSN) string {
	return fmt.Sprintf("SELECT pg_replication_slot_advance('%s', '%s')", name, wal.FormatLSN(to))
}

// slotView is what decides about the slots of a server.
type slotView struct {
	slots   []slot
	free    int
	end     protocol.LSN // flushed by a primary, replayed by a replica
	limit   protocol.LSN
	members map[string]protocol.LSN // the slots that should exist, with how far their nodes are; 0: unknown
	left    []string                // see LeftSlotsFile; empty unless another node is primary
	copied  []string                // see CopiedSlotsFile; likewise
	primary bool
	syncs   bool // sync_replication_slots is on
	gated   bool // see Gate
	owes    bool // the archive lacks complete segments, which the data.ArchiveSlot keeps
	trusted bool // replicas can ask for the slots
}

// floor returns the oldest WAL within the limit.
func (v slotView) floor() protocol.LSN { return v.end - min(v.end, v.limit) }

// planSlots returns the statements that bring the slots in order, and the warnings about them.
//
// The node advances the slots of members itself. So a failover waits for no slot, and the bound applies to
// these slots only, unlike max_slot_wal_keep_size.
func planSlots(v slotView) (statements []string, warnings codes.List) {
	floor := v.floor()
	drop := func(s slot) { statements = append(statements, dropSlot(s.name)) }
	advance := func(s slot, to protocol.LSN) {
		if s.restart != 0 && to > s.restart {
			statements = append(statements, advanceSlot(s.name, to))
		}
	}
	if v.owes && v.members[data.ArchiveSlot] < floor {
		warnings.Addf(codes.PostgresArchiveLimit, "the archive is over %d MB of WAL behind, and replicas keep no more for "+
			"it, so the loss of a node can leave a hole: repair the archive, or raise aiondb_ha.slot_limit", v.limit>>20)
	}
	missing := maps.Clone(v.members)
	for _, s := range v.slots {
		reached, wanted := v.members[s.name]
		delete(missing, s.name)
		member, left := strings.HasPrefix(s.name, stream.MemberPrefix+"node"), slices.Contains(v.left, s.name) && !s.synced
		if risk := v.risk(s); s.invalid {
			warnings.Add(codes.PostgresSlotInvalid, risk)
		} else if s.held {
			warnings.Add(codes.PostgresSlotHeld, risk)
		} else {
			warnings.Add(codes.PostgresSlotUnprotected, risk)
		}
		switch {
		case s.active || s.temporary || slices.Contains(v.copied, s.name):
		case member && (!wanted || s.invalid || s.restart == 0 || s.holds && s.restart < floor):
			drop(s)
		case member:
			advance(s, max(reached, floor))
		case left && (s.failover && v.syncs || s.restart != 0 && s.restart < floor):
			drop(s) // the first kind would be in the way of its copy from the primary
		case left:
			warnings.Addf(codes.PostgresSlotLeftOver, "the slot %s is left from when this node was primary: drop it, or "+
				"the node does when it keeps %d MB of WAL", s.name, v.limit>>20)
		case s.restart != 0 && s.restart < floor:
			warnings.Addf(codes.PostgresSlotAbandoned, "nobody uses the slot %s, which keeps over %d MB of WAL: start its "+
				"consumer, or drop it", s.name, v.limit>>20)
		}
	}
	for i, name := range slices.Sorted(maps.Keys(missing)) {
		if i >= v.free-spareSlots {
			warnings.Add(codes.PostgresLimitTooLow, "there is no slot to keep WAL for each member: raise max_replication_slots")
			break
		}
		statements = append(statements, createSlot(name))
	}
	return statements, warnings
}

// risk returns what threatens the consumer of a primary's slot, now or in a failover, or "".
func (v slotView) risk(s slot) string {
	switch {
	case !v.primary || !s.ofUser():
	case s.invalid:
		return "PostgreSQL has invalidated the slot " + s.name + ", so it keeps no WAL for its consumer: drop it, and set " +
			"the consumer up again; the server's log has the cause"
	case s.held:
		return "the logical slot " + s.name + " is held, because its consumer may have read commits that a recovery or a " +
			"forced failover gave up, and would skip new ones: drop it and set the consumer up again, or release it as in " +
			"docs/postgresql/replication.md#held-slots. It keeps WAL until then"
	case s.logical && (!s.failover || !v.syncs):
		return "the logical slot " + s.name + " is lost in a failover: to keep it takes PostgreSQL 17 or later, a slot " +
			"with the option failover, and sync_replication_slots = on"
	case s.logical && !v.gated:
		return "the consumer of the slot " + s.name + " can get a commit that a failover removes, or wait for ever if " +
			"synchronized_standby_slots names a node: the node keeps that setting right from PostgreSQL 17.7 and 18.1 on"
	case !s.logical && !v.trusted:
		return "the physical slot " + s.name + " is lost in a failover: replicas copy slots only with TrustListener"
	}
	return ""
}

// askSlots fills in what the server knows of a view.
func askSlots(ctx context.Context, chores *session.Session, v *slotView) error {
	synchronized := "failover, synced, invalidation_reason IS NOT NULL"
	if chores.Server.Programs().Major < 17 {
		synchronized = "false, false, wal_status = 'lost' AND restart_lsn IS NULL"
	}
	rows, err := chores.Poll(ctx, pace.Patience, `SELECT
		CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END,
		current_setting('max_replication_slots'),
		pg_size_bytes(nullif(current_setting('aiondb_ha.slot_limit', true), ''))`,
		`SELECT slot_name, slot_type = 'logical', active, `+synchronized+`, coalesce(xmin, catalog_xmin), restart_lsn,
		temporary, plugin FROM pg_replication_slots ORDER BY 1`)
	if err != nil {
		return err
	}
	v.end, v.free, v.limit = wal.LSNOrZero(rows[0][0]), process.Number(rows[0][1])-len(rows[1:]), defaultSlotLimit
	if limit, err := strconv.ParseUint(rows[0][2], 10, 64); err == nil {
		v.limit = protocol.LSN(limit)
	}
	for _, r := range rows[1:] {
		v.slots = append(v.slots, slot{name: r[0], logical: r[1] == "t", active: r[2] == "t", failover: r[3] == "t",
			synced: r[4] == "t", invalid: r[5] == "t", holds: r[6] != "", restart: wal.LSNOrZero(r[7]), temporary: r[8] == "t",
			held: strings.HasPrefix(r[9], data.HeldPrefix)})
	}
	return nil
}

// Tend observes the slots, and carries out planSlots and planCopies. It returns the warnings about them.
func (sl *Slots) Tend(ctx context.Context, now role.Standing, l process.Launch) (codes.List, error) {
	sl.tending.Lock()
	defer sl.tending.Unlock()
	return sl.tend(ctx, now, l)
}

func (sl *Slots) tend(ctx context.Context, now role.Standing, l process.Launch) (codes.List, error) {
	s, chores, t := sl.Server, sl.Chores, now.Target
	v := slotView{primary: now.Primacy != nil, syncs: l.SyncsSlots(), gated: l.Gated(), trusted: sl.Peers.Trusted,
		members: map[string]protocol.LSN{}}
	follows := !v.primary && t.Named() && t.Established
	if sl.compared.target != t.Current || sl.compared.server != s.Current() || !follows {
		sl.compared = comparison{}
	}
	var originals map[string]slot
	var logical [][]string
	var named []string
	noteForced(s.Home, now)
	if follows && v.trusted && !sl.compared.rests && !time.Now().Before(sl.compared.due) {
		var err error
		if originals, logical, named, err = sl.askOriginals(t, l); err != nil { // a silent primary is another fault
			sl.compared = comparison{target: t.Current, server: s.Current(), due: time.Now().Add(retryAfter(err)),
				warnings: sl.compared.warnings}
		} else {
			sl.losses.observe(s.Home, t.Epoch(), named, time.Now())
			_ = saveUnlessEmpty(s.Home, data.PrimarySlotsFile, named, len(named)) // only the preview of a recovery reads it
		}
	}
	if err := askSlots(ctx, chores, &v); err != nil {
		return nil, err
	}
	announced := func(s slot) bool { return s.isOriginal() || s.ofUser() && !v.syncs } // with syncs, replicas keep asking
	sl.hasOriginals.Store(v.primary && v.trusted && slices.ContainsFunc(v.slots, announced))
	reached := func(protocol.NodeID) protocol.LSN { return v.end - min(v.end, replicaMargin) }
	var copies copyPlan
	var unsaved error // a full disk must not keep the node from releasing WAL
	if v.primary {
		all, err := chores.Senders(ctx, now.Quorum)
		if err != nil && !errors.Is(err, context.DeadlineExceeded) { // a slow server needs its slots all the same
			return nil, err
		}
		reached = all.Flushed
		sl.losses.observe(s.Home, now.Primacy.Epoch, v.logicalNames(), time.Now())
	} else if follows {
		unsaved = sl.loadNames(&v)
		copies = planCopies(v, originals, sl.hasWAL)
		if unsaved = cmp.Or(unsaved, sl.saveNames(&v, v.left, copies.names)); unsaved != nil {
			originals, copies = nil, planCopies(v, nil, sl.hasWAL)
		}
	}
	for _, id := range now.Quorum.Nodes {
		if id != s.Node {
			v.members[stream.MemberName(id)] = reached(id)
		}
	}
	kept := sl.kept(now, l, &v)
	maps.Copy(v.members, kept)
	statements, warnings := planSlots(v)
	err := sl.carryOut(ctx, now, append(statements, copies.statements...), copies.placed)
	if err == nil {
		err = sl.moveBack(ctx, v, kept, statements)
	}
	if err == nil && originals != nil {
		err = sl.noteComparison(t, l, logical, copies.warnings)
		sl.compared.rests = len(originals)+len(named)+len(v.copied) == 0 && !v.syncs
	}
	if unsaved != nil {
		warnings.Add(codes.PostgresFilesUnwritable,
			"this replica copies no slots, because it cannot record their names: "+unsaved.Error())
	}
	return slices.Concat(sl.losses.warnings(time.Now()), warnings, sl.compared.warnings), err
}

// carryOut runs statements and places slots, until the role of the server changes. It goes on after a statement that
// the server refuses, so that one slot cannot make the others keep WAL.
func (sl *Slots) carryOut(ctx context.Context, now role.Standing, statements []string, placed []slot) (refusal error) {
	for _, statement := range statements {
		if sl.Role.Look().Primacy != now.Primacy {
			return nil
		}
		if _, err := sl.Chores.Query(ctx, pace.Patience, statement); pgwire.Code(err) != "" {
			refusal = cmp.Or(refusal, err)
		} else if err != nil {
			return err
		} else if strings.Contains(statement, "pg_drop") {
			sl.Server.Log.Info("dropped a replication slot", "statement", statement)
		}
	}
	for _, s := range placed {
		if err := sl.place(now.Target.Current, s); pgwire.Code(err) != "" {
			refusal = cmp.Or(refusal, err)
		} else if err != nil {
			return err
		}
	}
	return refusal
}

// noteComparison completes a look at the primary's slots with the logical ones.
func (sl *Slots) noteComparison(t role.Target, l process.Launch, logical [][]string, warnings codes.List) (err error) {
	var lacking []string
	if l.SyncsSlots() {
		if lacking, err = sl.tendLogical(t, logical); err != nil {
			return err
		}
	}
	due := time.Now().Add(compareAfter)
	if len(lacking) > 0 {
		due = time.Now()
		warnings.Add(codes.PostgresSlotCopyBehind, describeLack(lacking))
	}
	sl.compared = comparison{target: t.Current, server: sl.Server.Current(), due: due, answered: true, warnings: warnings,
		lacking: lacking}
	return nil
}

// holdWAL makes the slots of the members before a checkpoint of the primary. A server that has just started lacks them,
// and would remove WAL that replicas still read.
func (sl *Slots) holdWAL(ctx context.Context) {
	if now, p := sl.Role.Look(), sl.Server.Current(); now.Primacy != nil && p != nil {
		_, _ = sl.Tend(ctx, now, p.Launch) // the review reports an error
	}
}

// loadNames reads which slots are not the replica's own, and forgets those that are gone, because their names may be
// used again.
func (sl *Slots) loadNames(v *slotView) error {
	if err := errors.Join(sl.Server.Load(data.LeftSlotsFile, &v.left),
		sl.Server.Load(data.CopiedSlotsFile, &v.copied)); err != nil {
		return err
	}
	left := slices.DeleteFunc(slices.Clone(v.left), func(name string) bool {
		return !slices.ContainsFunc(v.slots, func(s slot) bool { return s.name == name })
	})
	return sl.saveNames(v, left,
		slices.DeleteFunc(slices.Clone(v.copied), func(name string) bool { return !slices.Contains(left, name) }))
}

// saveNames changes those names in a view and in the files. Each copy is among the left slots too, so that an earlier
// release drops it at the limit.
func (sl *Slots) saveNames(v *slotView, left, copied []string) error {
	left = slices.Compact(slices.Sorted(slices.Values(slices.Concat(left, copied))))
	if !slices.Equal(left, v.left) {
		if err := sl.Server.Save(data.LeftSlotsFile, left); err != nil {
			return err
		}
	}
	if !slices.Equal(copied, v.copied) {
		if err := sl.Server.Save(data.CopiedSlotsFile, copied); err != nil {
			return err
		}
	}
	v.left, v.copied = left, copied
	return nil
}
