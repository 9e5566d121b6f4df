package migrate

import (
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/migrate/boltstore"
)

func writeBoltWith(t *testing.T, path string, times boltstore.TimeFormat) {
	t.Helper()
	s, err := BoltDBWith(times).OpenFast(path)
	if err == nil {
		err = errors.Join(s.StoreLog(&raft.Log{Index: 1, Term: 1, AppendedAt: time.Unix(1e9, 5)}), s.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestDetectBoltTimes(t *testing.T) {
	type files = map[string]boltstore.TimeFormat
	for _, c := range []struct {
		files files
		want  boltstore.TimeFormat
	}{
		{nil, "portable"},
		{files{"raft.db.bak": "old"}, "old"},
		{files{"raft.db.bak": "new"}, "new"},
		{files{"source": "new"}, "new"},
		{files{"raft.db.1": "new", "raft.db.2": "old"}, "portable"},
		{files{"raft.db.partial": "old"}, "portable"},
		{files{"db.sqlite": "old", "raft.db.bak": "old"}, "new"},
	} {
		dir := t.TempDir()
		for name, times := range c.files {
			writeBoltWith(t, filepath.Join(dir, name), times)
		}
		if got, why := DetectBoltTimes(filepath.Join(dir, "source"), filepath.Join(t.TempDir(), "raft.db")); got != c.want {
			t.Errorf("%v: %s (%s), want %s", c.files, got, why, c.want)
		}
	}
}

func TestInterruptedCopyInAnotherTimeFormatStartsOver(t *testing.T) {
	for times, resumed := range map[boltstore.TimeFormat]uint64{"old": 1, "new": 0, "portable": 0} {
		from := Location{Kind: BoltDB(), Path: filepath.Join(t.TempDir(), "raft.db")}
		to := Location{Kind: BoltDBWith(times), Path: filepath.Join(t.TempDir(), "raft.db")}
		writeBoltWith(t, from.Path, "old")
		writeBoltWith(t, to.Path+PartialSuffix, "old")
		report, err := Run(t.Context(), from, to, Options{})
		if got := timesIn(to.Path); err != nil || got != times || report.Resumed != resumed {
			t.Errorf("%s: got %s, %+v, %v", times, got, report, err)
		}
	}
}
