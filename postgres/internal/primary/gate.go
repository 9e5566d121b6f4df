package primary

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// seedSlot becomes the gate. A new slot starts at the last checkpoint, which the quorum may lack. So it gets the name
	// that PostgreSQL waits for only when the quorum is beyond it.
	seedSlot = "aiondb_ha_seed"

	// askGate lists the end of the WAL and whether that can be decoded, and then the slots. The view pg_replication_slots
	// would wait for a lock on pg_database.
	askGate = `SELECT '', pg_current_wal_flush_lsn(), current_setting('wal_level') = 'logical', false;
	SELECT slot_name, CASE WHEN slot_type = 'physical' AND invalidation_reason IS NULL THEN restart_lsn END,
	failover, active FROM pg_get_replication_slots()`
)

// Gate keeps the consumers of failover slots from getting a commit before a write quorum has it.
//
// PostgreSQL waits for all slots in synchronized_standby_slots, so a list of replicas stops the consumers while any of
// them is down. The setting therefore names one slot, the gate, which the node moves to where the quorum is. The slot
// is temporary: it keeps no WAL without the node, and PostgreSQL sends nothing while it is missing.
type Gate struct {
	Role   *role.State
	Server *process.Server
	// Quick owns the slot. Any error in that session drops it, and the next rounds make it again.
	Quick    *session.Session
	Warnings role.Shared[codes.List]

	// Owned by Run:
	plain   *process.Postmaster // its wal_level rules out logical slots
	primacy *role.Primacy
	first   protocol.LSN // the end of the WAL at the first look in that primacy
	awaited []string     // the operator's own slots in synchronized_standby_slots
	read    time.Time    // when awaited was read
	moved   time.Time    // when the gate last moved
	clear   time.Time    // when the gate last moved, or waited for nothing but the quorum
	refusal string       // why the server has refused a statement since there last was a gate
}

// gateView is what decides about the gate. An LSN is 0 if there is no such slot.
type gateView struct {
	needed     bool
	gate, seed protocol.LSN
	first      protocol.LSN // a position on the primary's own timeline
	durable    protocol.LSN // how far a write quorum has flushed
	awaited    protocol.LSN // how far the operator's slots are; protocol.MaxLSN: there are none
}

// planGate returns the statements that move the gate as far as is safe, or "".
//
// Until a quorum has the new timeline, a node with other WAL can still win the next ballot. So the quorum does not
// count before that, not even for the WAL of earlier timelines.
func planGate(v gateView) string {
	safe := min(v.durable, v.awaited)
	if v.durable < v.first {
		safe = 0
	}
	switch {
	case !v.needed && v.gate != 0:
		return dropSlot(stream.GateSlot)
	case !v.needed && v.seed != 0:
		return dropSlot(seedSlot)
	case !v.needed:
		return ""
	case v.gate == 0 && v.seed == 0:
		return "SELECT pg_create_physical_replication_slot('" + seedSlot + "', true, true)"
	case v.gate == 0 && safe >= v.seed: // the advance wakes the consumers
		return "SELECT pg_copy_physical_replication_slot('" + seedSlot + "', '" + stream.GateSlot + "', true); " +
			dropSlot(seedSlot) + "; " + advanceSlot(stream.GateSlot, safe)
	case v.gate != 0 && safe > v.gate:
		return advanceSlot(stream.GateSlot, safe)
	}
	return ""
}

// Run makes rounds until the node closes.
func (g *Gate) Run() {
	for ctx := g.Role.Life; ctx.Err() == nil; {
		pause, obstacle, err := g.round(ctx)
		if pgwire.Code(err) != "" { // the monitor reports a server that does not answer
			if g.refusal != "" { // the server logs each one
				pause = pace.PollSlow
			}
			g.refusal = "the node cannot keep its slot " + stream.GateSlot + ": " + err.Error()
		}
		var warnings codes.List
		if obstacle = cmp.Or(g.refusal, obstacle); obstacle == "" {
			g.clear = time.Now()
		} else if time.Since(g.clear) > pace.Patience {
			warnings.Add(codes.PostgresSlotConsumersWait,
				"the consumers of failover slots wait for "+conf.AwaitedSlots+", because "+obstacle)
		}
		g.Warnings.Set(warnings)
		_ = role.Sleep(ctx, pace.Next(g.Server.Node, pause))
	}
}

// round observes, and carries out planGate. obstacle names a slot of the operator that the gate waits for.
func (g *Gate) round(ctx context.Context) (pause time.Duration, obstacle string, _ error) {
	now, p := g.Role.Look(), g.Server.Current()
	if now.Primacy == nil || now.Phase == role.Promoting || p == nil || p == g.plain || !p.Launch.Gated() ||
		!p.Ready() && !now.Upgrading { // see awaitDecoding
		g.refusal = ""
		return pace.Poll, "", nil
	}
	rows, err := g.Quick.Query(ctx, pace.Patience, askGate)
	if err != nil {
		return pace.Poll, "", err
	}
	if rows[0][2] == "f" && p.Launch.Programs.Major <= 18 { // later versions may change the level without a restart
		g.plain = p
		return pace.Poll, "", nil
	}
	end, at, consumers, reading := wal.LSNOrZero(rows[0][1]), map[string]protocol.LSN{}, false, false
	for _, r := range rows[1:] {
		at[r[0]] = wal.LSNOrZero(r[1])
		consumers, reading = consumers || r[2] == "t", reading || r[2] == "t" && r[3] == "t"
	}
	if g.primacy != now.Primacy {
		g.primacy, g.first = now.Primacy, end
	}
	v := gateView{needed: consumers || p.Launch.SyncsSlots(), gate: at[stream.GateSlot], seed: at[seedSlot],
		first: g.first, awaited: protocol.MaxLSN}
	if v.gate != 0 || !v.needed {
		g.refusal = ""
	}
	if v.needed && v.gate < end {
		all, err := g.Quick.Senders(ctx, now.Primacy.Quorum)
		if err != nil {
			return pace.Poll, "", err
		}
		v.durable = now.Primacy.Quorum.Durable(all.Flushed)
	}
	if consumers { // without any, a slot that is gone must not make the gate keep WAL
		v.awaited, obstacle = slowest(g.awaitedSlots(), at, v.durable)
	}
	if statements := planGate(v); statements != "" && g.Role.Look().Primacy == now.Primacy {
		if _, err := g.Quick.Query(ctx, pace.Patience, statements); err != nil {
			return pace.Poll, "", err
		}
		g.moved, obstacle = time.Now(), ""
	}
	switch {
	case !v.needed:
		return pace.PollSlow, "", nil
	case reading && time.Since(g.moved) < pace.PollSlow:
		return pace.Tick, obstacle, nil
	}
	return pace.Poll, obstacle, nil
}

// awaitedSlots returns the slots that the operator has named in the setting, which the node overrides.
func (g *Gate) awaitedSlots() []string {
	if time.Since(g.read) >= pace.PollSlow {
		if text, err := conf.ReadSettings(g.Server.Data(), func(string) {}); err == nil { // PostgreSQL keeps its value too
			g.awaited = ownSlots(conf.Setting(text, conf.AwaitedSlots))
		}
		g.read = time.Now()
	}
	return g.awaited
}

// ownSlots returns the names in a value of synchronized_standby_slots, without those of the nodes.
func ownSlots(value string) []string {
	names := strings.FieldsFunc(strings.ToLower(value), func(r rune) bool { return strings.ContainsRune(", \t\"", r) })
	return slices.DeleteFunc(names, func(name string) bool { return strings.HasPrefix(name, stream.MemberPrefix) })
}

// slowest returns how far all named slots are. obstacle names the last one, if that is behind the quorum.
func slowest(names []string, at map[string]protocol.LSN, durable protocol.LSN) (least protocol.LSN, obstacle string) {
	least = protocol.MaxLSN
	for _, name := range names {
		if least = min(least, at[name]); at[name] == least && least < durable {
			obstacle = fmt.Sprintf("its slot %.64q is missing or stands still: start that standby, or remove the name", name)
		}
	}
	return least, obstacle
}
