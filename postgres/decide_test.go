package postgres

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestEscalation(t *testing.T) {
	o := observation{named: true}
	for _, c := range []struct {
		event  string
		change func()
		want   step
	}{
		{"a new node", func() {}, copyAgain},
		{"it has a copy", func() { o.usable, o.rejoining = true, true }, start},
		{"its server runs", func() { o.running = true }, await},
		{"the copy is consistent", func() { o.complete = true }, admit},
		{"it counts", func() { o.rejoining = false }, connect},
		{"the replay is held up", func() { o.connected = true }, unblock},
		{"the primary is unreachable", func() { o.Asking, o.stalled = true, time.Hour }, await},
		{"streams end at once", func() { o.Fruitless, o.Open, o.onTimeline = maxFruitless, true, true }, restart},
		{"the restart has not helped", func() { o.tried.restarts = 1 }, copyAgain},
		{"the WAL is gone", func() { o.tried, o.Refusal = attempts{}, &pgwire.Error{Code: stream.UndefinedFile} }, copyAgain},
		{"a stream works", func() { o.Working = true }, rest},
		{"the replay stands still", func() { o.stuck = true }, restart},
		{"restarts do not help, but the data is needed", func() { o.stuckBefore = maxStuck }, restart},
		{"a quorum does without it", func() { o.mayReplace = true }, copyAgain},
		{"the copy works", func() { o.stuck, o.mayReplace = false, false }, rest},
		{"the quorum has changed", func() { o.renewDue = true }, renew},
		{"the next primary has less", func() { o.diverged = true }, await},
		{"a quorum has its timeline", func() { o.mayReplace = true }, rewind},
		{"rewinds fail", func() { o.tried.rewinds = maxRewinds }, copyAgain},
		{"a rewind has lost its primary", func() {
			o.diverged, o.mayReplace, o.tried, o.orphaned = false, false, attempts{}, true
		}, copyAgain},
		{"the data is foreign", func() { o.foreign = true }, keep},
	} {
		if c.change(); decide(o) != c.want {
			t.Errorf("%s: %s, want %s", c.event, decide(o), c.want)
		}
	}
}

func TestDecisionsKeepData(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	for range 100_000 {
		o := observation{stuckBefore: random.IntN(4), stalled: time.Duration(random.IntN(10)) * time.Second,
			tried:    attempts{random.IntN(5), random.IntN(2), random.IntN(10)},
			Progress: stream.Progress{Fruitless: random.IntN(5)}}
		for _, fact := range []*bool{&o.usable, &o.foreign, &o.rejoining, &o.complete, &o.rewound, &o.orphaned, &o.running,
			&o.hangs, &o.limited, &o.delayed, &o.renewDue, &o.Asking, &o.Open, &o.Working, &o.named, &o.established,
			&o.mayReplace, &o.diverged, &o.misled, &o.connected, &o.onTimeline, &o.shared, &o.restored,
			&o.stuck} {
			*fact = random.IntN(2) == 0
		}
		next := decide(o)
		destroys := next == rewind || next == copyAgain
		if destroys && (o.foreign || !o.named) || next == rewind && o.shared ||
			destroys && o.usable && !o.rewound && (!o.running || o.diverged && !o.mayReplace) ||
			next == connect && (o.diverged || o.foreign) || next == admit && !o.complete {
			t.Fatalf("%s for %+v", next, o)
		}
	}
}

func TestPromotionSteps(t *testing.T) {
	o := promotionState{running: true, ready: true, unfit: true, standby: true}
	for _, c := range []struct {
		event  string
		change func()
		want   step
	}{
		{"the replica counts by another quorum", func() {}, stopServer},
		{"it has stopped", func() { o = promotionState{standby: true} }, start},
		{"it replays", func() { o.running = true }, await},
		{"it has met higher limits", func() { o.running, o.failures = false, 1 }, start},
		{"it has replayed all", func() { o.running, o.asking = true, true }, promote},
		{"it was told", func() { o.told, o.ready = true, true }, await},
		{"it hangs", func() { o.stuck = true }, abandon},
		{"it is primary, but takes no connection", func() { o.stuck, o.primary, o.ready = false, true, false }, await},
		{"it takes connections", func() { o.ready = true }, rest},
		{"it has died on its new timeline", func() { o = promotionState{failures: 1} }, giveUp},
		{"no server lasts", func() { o = promotionState{failures: promoteStarts, standby: true} }, giveUp},
	} {
		if c.change(); decidePromotion(o) != c.want {
			t.Errorf("%s: %s, want %s", c.event, decidePromotion(o), c.want)
		}
	}
}

func TestObjections(t *testing.T) {
	at := func(timeline protocol.Epoch, lsn protocol.LSN, before ...protocol.Segment) wal.End {
		return wal.End{Position: protocol.Position{Timeline: timeline, LSN: lsn},
			Lineage: append(before, protocol.Segment{Epoch: timeline, End: protocol.MaxLSN})}
	}
	cluster := protocol.Lineage{{Epoch: 1, End: 100}, {Epoch: 2, End: 200}, {Epoch: 5, End: protocol.MaxLSN}}
	adopted := func(lsn protocol.LSN, separate bool) origin {
		return origin{Adopted: at(1, lsn).Position, Separate: separate}
	}
	for name, c := range map[string]struct {
		origin       origin
		end          wal.End
		system       string
		follow, copy bool
	}{
		"a former primary":               {origin{}, at(2, 300, cluster[0]), "ours", true, true},
		"one that was adopted":           {adopted(90, false), at(2, 300, cluster[0]), "ours", true, true},
		"another database":               {origin{}, at(2, 300, cluster[0]), "other", true, false},
		"one that nobody has used":       {origin{Unused: true}, at(1, 50), "other", true, true},
		"one that was promoted since":    {origin{Unused: true}, at(2, 300, cluster[0]), "other", true, false},
		"an adopted replica":             {adopted(90, false), at(1, 90), "ours", true, false},
		"one that has more":              {adopted(110, false), at(1, 110), "ours", false, false},
		"a second adopted primary":       {adopted(90, true), at(1, 100), "ours", false, false},
		"one whose replica was promoted": {adopted(100, true), at(1, 110), "ours", true, false},
		"a timeline made by hand":        {origin{}, at(2, 150, protocol.Segment{Epoch: 1, End: 80}), "ours", false, true},
	} {
		following := c.origin.objectToFollowing(c.end, cluster)
		copying := holding{system: c.system, origin: c.origin}.objectToReplacing(copyAgain, c.end, "ours")
		if (following == "") != c.follow || (copying == "") != c.copy {
			t.Errorf("%s: objections %q and %q", name, following, copying)
		}
	}
}

// A crash after any part of an exchange leaves the new data complete at the next start.
func TestExchangeSurvivesCrashes(t *testing.T) {
	for crash, last := 0, false; !last; crash++ {
		s := &server{cfg: Config{Dir: t.TempDir()}, programs: process.Programs{Major: 15}}
		space := t.TempDir()
		for dir, place := range map[string]string{dataDir: space, newDataDir: filepath.Join(space, stagingDir)} {
			for _, file := range []string{wal.ControlPath(s.path(dir)), s.path(dir + "/PG_VERSION"),
				s.path(dir + "/pg_tblspc/x"),
				place + "/PG_15_1/table", space + "/PG_14_1/table"} {
				check(t, os.MkdirAll(filepath.Dir(file), 0o700))
				check(t, os.WriteFile(file, []byte(strings.Repeat(dir, 10)), 0o600))
			}
			check(t, os.Symlink(place, s.path(dir+"/pg_tblspc/7")))
		}
		st := &store{server: s, wal: &wal.Tracker{}, holding: holding{state: hasData}}
		e, err := st.installation()
		check(t, errors.Join(err, st.save(exchangeFile, e)))
		actions := st.actions(e)
		for _, action := range actions[:crash] {
			check(t, action())
		}
		last = crash == len(actions)
		check(t, st.finish())
		for _, name := range []string{"PG_VERSION", "pg_tblspc/7/PG_15_1/table"} {
			if got := contentOf(s.dataPath(name)); !strings.HasPrefix(got, newDataDir) || !files.Exists(space+"/PG_14_1/table") {
				t.Errorf("after a crash at %d, %s has %q, or the data of another server is gone", crash, name, got)
			}
		}
	}
}

func TestPlanSlots(t *testing.T) {
	member := stream.MemberName(2)
	for name, c := range map[string]struct {
		slot               slot
		statement, warning string
	}{
		"an absent member within the limit": {slot{name: member, restart: 0x950}, "", ""},
		"beyond it":                         {slot{name: member, restart: 1}, "advance('aiondb_ha_node2', '0/900')", ""},
		"and holding up VACUUM":             {slot{name: member, restart: 1, holds: true}, "drop", ""},
		"a removed member":                  {slot{name: stream.MemberName(9), restart: 0x950}, "drop", ""},
		"a slot of a user":                  {slot{name: "backup", restart: 1}, "", "nobody uses"},
		"one that was left":                 {slot{name: "left", restart: 0x950}, "", "is left"},
		"and exceeds the limit":             {slot{name: "left", restart: 1}, "drop", ""},
		"but is in use":                     {slot{name: "left", restart: 1, active: true}, "", ""},
	} {
		statements, warnings := planSlots(slotView{slots: []slot{c.slot, {name: member, active: true}}, end: 0xA00,
			limit: 0x100, left: []string{"left"}, members: map[string]protocol.LSN{member: 0}})
		for _, pair := range [][2]string{{strings.Join(statements, ""), c.statement}, {strings.Join(warnings, ""),
			c.warning}} {
			if !strings.Contains(pair[0], pair[1]) || pair[1] == "" && pair[0] != "" {
				t.Errorf("%s: %q, want %q", name, pair[0], pair[1])
			}
		}
	}
}
