package aiondb

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// copyOf returns a copy of a directory without the files that match a pattern.
func (g *group) copyOf(dir, without string) string {
	to := g.T.TempDir()
	g.Must(os.CopyFS(to, os.DirFS(dir)))
	names, _ := fs.Glob(os.DirFS(to), without)
	for _, name := range names {
		g.Must(os.RemoveAll(filepath.Join(to, name)))
	}
	return to
}

func TestIncompleteBackupIsRefused(t *testing.T) {
	g, whole := newGroup(t, 1), filepath.Join(t.TempDir(), "monday")
	g.begin(1).Do(insert(1, 1))
	g.Stop(1)
	_, err := Tool{Force: true}.Backup(t.Context(), g.Dir(1), whole)
	g.Must(err)
	for _, backup := range []string{whole, g.copyOf(whole, "*/aiondb-ha.files")} { // as 6c142d2e wrote it
		segments, _ := fs.Glob(os.DirFS(backup), "*/wal_*")
		for _, name := range segments {
			cut := g.copyOf(backup, "")
			g.Must(os.Truncate(filepath.Join(cut, name), 21))
			adopting(t, cut).wantRefusal(cut, name)
			_, err := Tool{}.CheckBackup(t.Context(), cut)
			wantError(t, err, name)
			wantError(t, StageAdoption(t.Context(), cut, t.TempDir()), name)
		}
		onlyRows := g.copyOf(backup, "[^w]*")
		adopting(t, onlyRows).wantRefusal(onlyRows, "incomplete")

		found, err := newTool(t).CheckBackup(t.Context(), backup)
		if err != nil || found != (BackupCheck{Listed: backup == whole, Checked: true}) {
			t.Errorf("%+v, %v", found, err)
		}
		staged := t.TempDir()
		g.Must(StageAdoption(t.Context(), backup, staged))
		g.Must(StageAdoption(t.Context(), backup, staged)) // as after an interruption
		restored := adopting(t, staged)
		restored.Start(1)
		restored.promote(1).Want("SELECT n FROM t", "1")
		wantError(t, StageAdoption(t.Context(), backup, staged), "is in use")
		wantError(t, CheckAdoption(staged), "out of date")
	}
}

// A transfer may send the files in any order, and stop before the first that marks a backup.
func TestBackupWithoutItsListIsNotTakenForEmpty(t *testing.T) {
	g, whole := newGroup(t, 1), filepath.Join(t.TempDir(), "monday")
	g.begin(1).Do(insert(1, 1))
	g.Stop(1)
	_, err := Tool{Force: true}.Backup(t.Context(), g.Dir(1), whole)
	g.Must(err)
	unlisted := g.copyOf(whole, "*/aiondb-ha.*")
	for _, missing := range []string{"*wal", "[^w]*", "[^c]*", "a*", "c*", "w*", "*/*", "c*/*", "w*/*", "*/wal_*1.*",
		"c*/wal_*1.*", "w*/wal_*1.*", "c*/wal_*2.*", "w*/wal_*2.*"} {
		t.Run(missing, func(t *testing.T) {
			part := g.copyOf(unlisted, missing)
			adopting(t, part).wantRefusal(part, part)
		})
	}
	cut := g.copyOf(unlisted, "")
	g.Must(os.Truncate(filepath.Join(cut, "wal/wal_000000000001.log"), 30))
	adopting(t, cut).wantRefusal(cut, "wal_000000000001.log")
	restored := adopting(t, unlisted)
	restored.Start(1)
	restored.promote(1).Want("SELECT n FROM t", "1")
}

func TestReleasedDatabaseIsAdoptedAfterUse(t *testing.T) {
	g, home := newGroup(t, 1), t.TempDir()
	g.begin(1).Do(insert(1, 1))
	g.Stop(1)
	_, err := Release(g.Dir(1), home, false)
	g.Must(err)
	alone(t, home, insert(2, 1), "CHECKPOINT")
	again := adopting(t, home)
	again.Start(1)
	again.promote(1).Want("SELECT n FROM t", "1", "2")
}

func TestBackupOfDiscardedData(t *testing.T) {
	g, to := newGroup(t, 1), filepath.Join(t.TempDir(), "saved")
	g.begin(1).Do(insert(1, 1))
	g.Stop(1)
	g.Start(1)
	g.Must(g.DBs[1].Discard(t.Context()))
	aside, _ := filepath.Glob(g.Dir(1) + ".*")
	_, err := Tool{}.Backup(t.Context(), aside[0], to)
	if g.Must(err); len(alone(t, to, "SELECT n FROM t")) != 1 {
		t.Error("the row is missing")
	}
}
