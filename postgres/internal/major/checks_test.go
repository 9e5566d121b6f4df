package major

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/protocol"
)

const testPage = 8192

func TestReplicaMayLackOnlyEmptyPages(t *testing.T) {
	page := func(at int, value byte) string {
		p := make([]byte, testPage)
		p[at] = value
		return string(p)
	}
	zero, logged, initialized, unlogged := page(0, 0), page(4, 1), page(12, 24), page(12, 28)
	for name, c := range map[string]struct {
		source, replica []string
		links           bool
	}{
		"an empty segment":     {[]string{logged + zero, initialized + zero}, []string{logged}, true},
		"a truncated segment":  {[]string{logged, ""}, []string{logged}, true},
		"a segment with rows":  {[]string{logged, zero + logged + zero}, []string{logged}, false},
		"rows without WAL":     {[]string{logged, unlogged}, []string{logged}, false},
		"a short file":         {[]string{logged + logged}, []string{logged}, false},
		"the only, empty file": {[]string{""}, nil, false},
	} {
		segments, source, replica := []string{"/base/5/100", "/base/5/100.1"}, oldHome(t, ""), oldHome(t, "")
		next := source.Path(data.NextDir)
		for i, text := range c.source {
			put(t, source.Data()+segments[i], text)
			must(t, errors.Join(os.MkdirAll(next+"/base/5", 0o700), os.Link(source.Data()+segments[i], next+segments[i])))
		}
		for i, text := range c.replica {
			put(t, replica.Data()+segments[i], text)
		}
		stopped, err := stampFiles(source)
		must(t, errors.Join(err, writeManifest(source, 18, "42", stopped, testPage)))
		manifest, err := os.ReadFile(source.Path(manifestFile("42")))
		must(t, err)
		if err := applyManifest(replica, 18, bytes.NewReader(manifest)); (err == nil) != c.links {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestTablesOfAnotherFormatAreNotLinked(t *testing.T) {
	const checksums = "Data page checksum version"
	next := map[string]string{checksums: "1", "Default char data signedness": "signed"}
	must(t, checkFormat(map[string]string{checksums: "1"}, next))
	if err := checkFormat(map[string]string{checksums: "0"}, next); !errors.Is(err, errStale) {
		t.Errorf("tables without checksums get %v", err)
	}
}

func TestConfigurationInReplacedDirectories(t *testing.T) {
	for target, refused := range map[string]bool{"pg_certs/key": false, "global/key": true,
		"../../space/PG_15_1/key": true, "../../space/key": false} {
		home := oldHome(t, "", target)
		put(t, home.DataPath("postgresql.conf"), "ssl_key_file = 'key'")
		must(t, os.Symlink(target, home.DataPath("key")))
		if err := checkExchange(home); (err != nil) != refused {
			t.Errorf("a key in %s: %v", target, err)
		}
	}
}

func TestOwnFilesLeaveWhatIsRemoved(t *testing.T) {
	home := oldHome(t, "15", append(tables, "PG_VERSION", "global/pg_control.old", "pg_replslot/changes/state",
		"pg_wal/archive_status/00000002.history.done", "pg_logical/snapshots/0-1A.snap", "pg_log/today")...)
	want := listing(t, home.Data())
	for _, name := range []string{"global/notes.txt", "base/5/100.bak", "pg_wal/saved/1", "pg_tblspc/7/PG_15_1/dump"} {
		put(t, home.DataPath(name), "own")
	}
	notes, err := rescue(home, "data")
	must(t, err)
	var kept []string
	for _, note := range notes {
		place := note[strings.Index(note, filepath.Dir(home.Dir)):]
		kept = slices.AppendSeq(kept, maps.Values(listing(t, place)))
		must(t, os.RemoveAll(place))
	}
	if left := listing(t, home.Data()); !maps.Equal(left, want) || strings.Join(kept, " ") != "own own own own" {
		t.Errorf("%q have %q, and the old data has %v", notes, kept, left)
	}
}

func TestSlotsThatNoRehearsalHasNamed(t *testing.T) {
	o := upgrade.Order{Source: 1, Nodes: []upgrade.Node{{ID: 1, LostSlots: []string{"named"}}}}
	old := []data.Slot{{Name: "named"}, {Name: "young"}, {Name: "changes", Logical: true, Synced: true}}
	home := oldHome(t, "", "pg_replslot/changes/state")
	for _, c := range []struct {
		node  protocol.NodeID
		leads bool
		lost  int
	}{{1, true, 1}, {1, false, 2}, {2, true, 2}, {2, false, 1}} {
		home.Node = c.node
		if lost := unforeseenSlots(home, old, o, c.leads); len(lost) != c.lost || lost[0].Name != "young" {
			t.Errorf("%+v: the lost slots are %v", c, lost)
		}
	}
}
