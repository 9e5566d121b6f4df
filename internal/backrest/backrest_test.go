package backrest

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/resave"
	"github.com/aiondb/aiondb-ha/protocol"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantError wants none for "".
func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if (err == nil) != (text == "") || !strings.Contains(fmt.Sprint(err), text) {
		t.Fatalf("got the error %v, want %q", err, text)
	}
}

const sampleOptions = "[global]\nrepo1-s3-key = AKID\nrepo1-s3-key-secret=a/b+c==\n"

func TestOptions(t *testing.T) {
	want := Options{"repo1-s3-key": "AKID", "repo1-s3-key-secret": "a/b+c=="}
	for seed := range uint64(200) {
		raw := resave.File(rand.New(rand.NewPCG(seed, 0)), sampleOptions, "#")
		if got, err := ParseOptions(raw); !maps.Equal(got, want) {
			t.Fatalf("%q: got %q, %v", raw, got, err)
		}
	}
	for _, bad := range []string{"AKID", "archive-push-queue-max=1GB", "repo1-s3-key=", "repo1-s3-key=AKID2", "[AKID]"} {
		_, err := ParseOptions([]byte(sampleOptions + bad))
		if wantError(t, err, "line 4"); strings.Contains(err.Error(), "AKID") {
			t.Errorf("the error has the key: %v", err)
		}
	}
	for _, bad := range []string{"", "backup", "s3://", "s3://key:secret@bucket/x", "/a\nb", "/a ", "https://host/x"} {
		_, err := At(bad)
		wantError(t, err, "full path")
	}
	s3, err := At("s3://bucket/shop/")
	must(t, err)
	_, err = s3.With(want)
	wantError(t, err, "needs repo1-s3-endpoint, repo1-s3-region:")
	_, err = s3.With(Options{repoPath: "/other"})
	wantError(t, err, "another repository than s3://bucket/shop:")
	wantError(t, Tool{Options: want}.failure("info", err, "ERROR: AKID a/b+c=="), "<redacted> <redacted>")
}

func TestPassphraseStaysAsTyped(t *testing.T) {
	for typed, warnings := range map[string]int{"a#b": 0, `"ab"`: 1, "ab # mine": 1} {
		if o, err := ParseOptions([]byte(passphrase + "=" + typed)); o[passphrase] != typed || len(o.Warnings()) != warnings {
			t.Errorf("%s: got %q, %q, %v", typed, o, o.Warnings(), err)
		}
	}
}

func TestTargetNeedsAZone(t *testing.T) {
	var target Target
	for _, text := range []string{"2030-01-31 14:05:00+01", "2030-01-31T13:05:00Z", "2030-01-31 13:05:00.000 UTC",
		"2030-01-31 18:35+05:30", " '2030-01-31 08:05:00 -0500'"} {
		if must(t, target.Set(text)); target.String() != "2030-01-31 13:05:00+00" {
			t.Errorf("%q is %s", text, target)
		}
	}
	for _, text := range []string{"", "2030-01-31 14:05:00", "2030-01-31", "01/02/2030 14:05Z", "2030-01-31 14:05 CST",
		"0/0", "0001-01-01 00:00Z"} {
		wantError(t, target.Set(text), "with its zone")
	}
}

func FuzzTexts(f *testing.F) {
	for _, seed := range []string{sampleOptions, "2030-01-31 14:05:00.5+01", "1\t0/9\tx\n2\t0/5\ty",
		"LOG:  redo done at 0/1", "rmgr: Database    tx: 7, lsn: 0/2, prev 0/1, desc: DROP dir 1663/5"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if o, err := ParseOptions([]byte(text)); err == nil {
			must(t, o.Validate())
		}
		if target := new(Target); target.Set(text) == nil && target.isEnd() {
			t.Error("a target means the end")
		}
		for i, l := 1, ancestors(text); i < len(l); i++ {
			if l[i].End < l[i-1].End {
				t.Errorf("the forks descend: %v", l)
			}
		}
		new(replayed).read(text)
		(&tail{to: 9}).read(text)
	})
}

func TestWhichBackupIsDue(t *testing.T) {
	b := Backup{Type: "full", Annotation: map[string]string{settingsNote: "a"}}
	b.Archive.Stop, b.LSN.Stop, b.Database.ID = "000000020000000000000003", "0/3000100", 1
	s := Stanza{DB: []Database{{1, "15"}}, Backup: []Backup{b}}
	for _, c := range []struct {
		p         Primary
		hours     time.Duration
		due, kind string
	}{
		{Primary{"", "15", 9, "a", false, false, ""}, 24, "", "diff"},
		{Primary{"", "15", 2, "a", false, false, ""}, 27, "a day old", "diff"},
		{Primary{"", "15", 2, "a", false, false, ""}, 7*24 - 3, "a day old", "full"},
		{Primary{"", "15", 2, "b", false, false, ""}, 1, "settings", "diff"},
		{Primary{"", "15", 3, "a", true, false, ""}, 1, "does not lead", "diff"},
		{Primary{"", "15", 1003, "a", false, false, ""}, 1, "recovery", "full"},
		{Primary{"", "18", 3, "a", false, false, ""}, 1, "upgrade", "full"},
		{Primary{"", "15", 3, "a", false, false, "1\t0/9\tx\n2\t0/3000100\ty"}, 1, "", "diff"},
		{Primary{"", "15", 3, "a", false, false, "1\t0/9\tx\n2\t0/3000028\ty"}, 1, "abandoned", "full"},
		{Primary{"", "15", 3, "a", false, false, "1\t0/9\tx"}, 1, "abandoned", "full"},
		{Primary{"", "15", 2, "a", false, true, "1\t0/9\tx"}, 1, "", "diff"},
		{Primary{"", "15", 3, "a", false, true, "2\t0/4000000\ty"}, 1, "know of no backup", "diff"},
	} {
		now := b.ended().Add(c.hours * time.Hour)
		if due := s.due(c.p, now); (due == "") != (c.due == "") || !strings.Contains(due, c.due) ||
			s.nextType(c.p, now) != c.kind {
			t.Errorf("%+v: got %q and %s", c, due, s.nextType(c.p, now))
		}
	}
}

// The first backup lies on abandoned WAL, so it ends at a higher position than the second.
func TestTargetMayPrecedeAnAbandonedBackup(t *testing.T) {
	dir := t.TempDir()
	must(t, os.WriteFile(dir+"/pgbackrest", []byte(`#!/bin/sh
		case "$*" in
		*info*) echo '[{"name": "s", "db": [{"id": 1, "version": "15"}], "backup": [
			{"label": "abandoned", "database": {"id": 1}, "archive": {"stop": "00000001"}, "lsn": {"stop": "0/90"}},
			{"label": "kept", "database": {"id": 1}, "archive": {"stop": "00000002"}, "lsn": {"stop": "0/50"}}]}]' ;;
		*repo-get*) echo 1 0/40 ;;
		*) echo '{"00000002.history": {}}' ;;
		esac`), 0o700))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	p, err := Tool{}.Plan(t.Context(), Target{LSN: 0x60})
	if must(t, err); p.backup.Label != "kept" {
		t.Errorf("it restores %s", p)
	}
	_, err = Tool{}.Plan(t.Context(), Target{LSN: 0x30})
	wantError(t, err, "choose a later one")
}

// Timeline 5 leaves timeline 1 within the file 4.
func TestReplayMustReachItsTarget(t *testing.T) {
	const size = 1 << 20
	file := func(timeline, n int) string { return fmt.Sprintf("%08X%016X", timeline, n) }
	for _, c := range []struct {
		last, file string
		target     Target
		want       string
	}{
		{file(5, 6), file(5, 6), Target{}, ""},
		{file(5, 6), file(5, 5), Target{}, "missing or unreadable"},
		{file(5, 6), file(5, 6), Target{LSN: 9 * size}, "no commit after"},
		{"", file(1, 3), Target{}, ""},
		{"", file(1, 2), Target{}, "missing or unreadable"},
		{"", file(1, 4), Target{}, "abandoned. If the cluster runs, wait"},
		{"", file(1, 4), Target{}, "before the last commit that precedes the fork at 0/400064"},
	} {
		p := Plan{target: c.target, branch: branch{timeline: 5, last: c.last,
			lineage: protocol.Lineage{{Epoch: 1, End: 4*size + 100}, {Epoch: 5, End: protocol.MaxLSN}}}}
		wantError(t, p.judge(replayed{segmentBytes: size, file: c.file, lsn: protocol.LSN(field(c.file, 2)*size + 200),
			promoted: true}), c.want)
	}
}

func TestSkippedEpochsAreNotFetched(t *testing.T) {
	p := Plan{branch: branch{lineage: protocol.Lineage{{Epoch: 2}, {Epoch: 0x3EB}}}}
	for name, want := range map[string]bool{"00000002.history": true, "00000003.history": false, "000003EA.history": false,
		"000003EB.history": true, "000000020000000000000005": true} {
		script := strings.NewReplacer("%f", name, "pgbackrest", "true").Replace(p.restoreCommand())
		if out, err := exec.Command("sh", "-c", script).CombinedOutput(); (err == nil) != want || len(out) > 0 {
			t.Errorf("%s: %v: %s", name, err, out)
		}
	}
}
