package postgres

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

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
		copying := holding{system: c.system, origin: c.origin}.objectToReplacing(decide.CopyAgain, c.end, "ours")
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
