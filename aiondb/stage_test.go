package aiondb

import (
	"context"
	"os"
	"path/filepath"
	"testing"
)

// backupWithARow returns a backup whose table has the row 1.
func backupWithARow(t *testing.T) (*group, string) {
	g, backup := newGroup(t, 1), filepath.Join(t.TempDir(), "monday")
	g.begin(1).Do(insert(1, 1))
	g.Stop(1)
	_, err := Tool{Force: true}.Backup(t.Context(), g.Dir(1), backup)
	g.Must(err)
	return g, backup
}

func TestStagingKeepsAnotherDatabase(t *testing.T) {
	g, backup := backupWithARow(t)
	refused := func(from, to, reason string) {
		t.Helper()
		before, err := hashTree(t.Context(), to, ".")
		g.Must(err)
		wantError(t, StageAdoption(t.Context(), from, to), reason)
		if after, _ := hashTree(t.Context(), to, "."); after != before {
			t.Errorf("a refused copy has changed %s", to)
		}
	}
	for _, pattern := range []string{"wal/wal_*", "catalog_wal/wal_*", "aiondb.storage"} {
		used := t.TempDir()
		g.Must(StageAdoption(t.Context(), backup, used))
		names, _ := filepath.Glob(filepath.Join(used, pattern))
		content, err := os.ReadFile(names[0])
		g.Must(err)
		content[len(content)-1]++
		g.Must(os.WriteFile(names[0], content, 0o600))
		refused(backup, used, "Both are kept")
	}
	refused(backup, backup+"/wal", "would change the original")
	for place, reason := range map[string]string{"wal": "Both are kept", "catalog_wal/monday": "Both are kept",
		stagingName: "would change the original", "old": ""} {
		outer := t.TempDir()
		inner := filepath.Join(outer, place)
		if g.Must(os.CopyFS(inner, os.DirFS(backup))); reason != "" {
			refused(inner, outer, reason)
		} else {
			g.Must(StageAdoption(t.Context(), inner, outer))
		}
	}
}

// countdown is a context that is canceled after some calls of Err.
type countdown struct {
	context.Context
	left int
}

func (c *countdown) Err() error {
	if c.left--; c.left < 0 {
		return context.Canceled
	}
	return nil
}

func TestInterruptedStagingIsRepeatedAndNotAdopted(t *testing.T) {
	g, backup := backupWithARow(t)
	staged := t.TempDir()
	for _, files := range []int{0, 2, 5} {
		wantError(t, StageAdoption(&countdown{t.Context(), files}, backup, staged), "canceled")
		adopting(t, staged).wantRefusal(staged, "repeat the command")
	}
	g.Must(StageAdoption(t.Context(), backup, staged))
	for moved := range len(databaseFiles()) + 1 { // a crash between the renames
		g.Must(os.Mkdir(filepath.Join(staged, stagingName), 0o700))
		for _, part := range databaseFiles()[moved:] {
			g.Must(os.Rename(filepath.Join(staged, part), filepath.Join(staged, stagingName, part)))
		}
		adopting(t, staged).wantRefusal(staged, "repeat the command")
		wantError(t, CheckAdoption(staged), staged)
		g.Must(StageAdoption(t.Context(), backup, staged))
	}
	restored := adopting(t, staged)
	restored.Start(1)
	restored.promote(1).Want("SELECT n FROM t", "1")
}
