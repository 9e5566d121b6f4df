package data

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestObjections(t *testing.T) {
	at := func(timeline protocol.Epoch, lsn protocol.LSN, before ...protocol.Segment) wal.End {
		return wal.End{Position: protocol.Position{Timeline: timeline, LSN: lsn},
			Lineage: append(before, protocol.Segment{Epoch: timeline, End: protocol.MaxLSN})}
	}
	cluster := protocol.Lineage{{Epoch: 1, End: 100}, {Epoch: 2, End: 200}, {Epoch: 5, End: protocol.MaxLSN}}
	adopted := func(lsn protocol.LSN, separate bool) Origin {
		return Origin{Adopted: at(1, lsn).Position, Separate: separate}
	}
	for name, c := range map[string]struct {
		origin       Origin
		end          wal.End
		system       string
		follow, copy bool
	}{
		"a former primary":               {Origin{}, at(2, 300, cluster[0]), "ours", true, true},
		"one that was adopted":           {adopted(90, false), at(2, 300, cluster[0]), "ours", true, true},
		"another database":               {Origin{}, at(2, 300, cluster[0]), "other", true, false},
		"one that nobody has used":       {Origin{Unused: true}, at(1, 50), "other", true, true},
		"one that was promoted since":    {Origin{Unused: true}, at(2, 300, cluster[0]), "other", true, false},
		"an adopted replica":             {adopted(90, false), at(1, 90), "ours", true, false},
		"one that has more":              {adopted(110, false), at(1, 110), "ours", false, false},
		"a second adopted primary":       {adopted(90, true), at(1, 100), "ours", false, false},
		"one whose replica was promoted": {adopted(100, true), at(1, 110), "ours", true, false},
		"a timeline made by hand":        {Origin{}, at(2, 150, protocol.Segment{Epoch: 1, End: 80}), "ours", false, true},
	} {
		following := c.origin.ObjectToFollowing(c.end, cluster)
		copying := Holding{System: c.system, Origin: c.origin}.ObjectToReplacing(decide.CopyAgain, c.end, "ours")
		if (following == "") != c.follow || (copying == "") != c.copy {
			t.Errorf("%s: objections %q and %q", name, following, copying)
		}
	}
}

// A crash after any part of an exchange leaves the new data complete at the next start.
func TestExchangeSurvivesCrashes(t *testing.T) {
	for crash, last := 0, false; !last; crash++ {
		s := &process.Server{Home: &process.Home{Dir: t.TempDir()}}
		s.Installed.Store(&process.Programs{Major: 15})
		space := t.TempDir()
		for dir, place := range map[string]string{process.DataDir: space, newDataDir: filepath.Join(space, stagingDir)} {
			for _, file := range []string{wal.ControlPath(s.Path(dir)), s.Path(dir + "/PG_VERSION"),
				s.Path(dir + "/pg_tblspc/x"),
				place + "/PG_15_1/table", space + "/PG_14_1/table"} {
				check(t, os.MkdirAll(filepath.Dir(file), 0o700))
				check(t, os.WriteFile(file, []byte(strings.Repeat(dir, 10)), 0o600))
			}
			check(t, os.Symlink(place, s.Path(dir+"/pg_tblspc/7")))
		}
		st := &Store{Server: s, WAL: &wal.Tracker{}}
		st.holding.Set(Holding{State: HasData})
		e, err := st.installation()
		check(t, errors.Join(err, s.Save(ExchangeFile, e)))
		actions := st.actions(e)
		for _, action := range actions[:crash] {
			check(t, action())
		}
		last = crash == len(actions)
		check(t, st.Finish())
		for _, name := range []string{"PG_VERSION", "pg_tblspc/7/PG_15_1/table"} {
			got, _ := os.ReadFile(s.DataPath(name))
			if !strings.HasPrefix(string(got), newDataDir) || !files.Exists(space+"/PG_14_1/table") {
				t.Errorf("after a crash at %d, %s has %q, or the data of another server is gone", crash, name, got)
			}
		}
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestArchiveIsLimitedToTheLineage(t *testing.T) {
	const file = 4 << 20
	command := limitRestore("echo %f", wal.Dir{SegmentSize: file},
		protocol.Lineage{{Epoch: 2, End: 5*file + 100}, {Epoch: 5, End: 9 * file}, {Epoch: 7, End: protocol.MaxLSN}})
	name := func(timeline, n int) string { return fmt.Sprintf("%08X%08X%08X", timeline, n>>10, n&1023) }
	for wanted, allowed := range map[string]bool{
		name(2, 4): true, name(2, 5): false, name(2, 6): false, name(3, 5): false, name(5, 4): false, name(5, 5): true,
		name(5, 8): true, name(5, 9): false, name(7, 9): true, name(7, 5000): true, name(8, 9): false,
		"00000005.history": false, "00000007.history": false, "00000008.history": false,
	} {
		out, err := exec.Command("sh", "-c", strings.ReplaceAll(command, "%f", wanted)).CombinedOutput()
		if (err == nil) != allowed || !allowed && len(out) > 0 {
			t.Errorf("%s: %q, %v", wanted, out, err)
		}
	}
}
