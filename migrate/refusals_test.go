package migrate_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/migrate"
)

func TestRefusedRunChangesNothing(t *testing.T) {
	t.Chdir(t.TempDir())
	from := fill(t, migrate.JSONL(), "log"+migrate.PartialSuffix, 1, 9)
	if err := os.Remove(filepath.Join(from.Path, jsonlstore.LockFile)); err != nil {
		t.Fatal(err)
	}
	before := tree(t, ".")
	for want, to := range map[string]migrate.Location{
		"has no kind":           {Path: "copy"},
		"has no path":           {Kind: migrate.JSONL()},
		"choose another target": {Kind: migrate.JSONL(), Path: "log"},
		"context canceled":      {Kind: migrate.JSONL(), Path: "copy"},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		if want == context.Canceled.Error() {
			cancel()
		}
		_, err := migrate.Run(ctx, from, to, migrate.Options{From: 3})
		cancel()
		if changed := tree(t, ".") != before; err == nil || !strings.Contains(err.Error(), want) || changed {
			t.Fatalf("%v, want %q; files changed: %v", err, want, changed)
		}
	}
}

func TestTargetThatAppearsDuringTheCopyStays(t *testing.T) {
	from := fill(t, migrate.JSONL(), t.TempDir(), 1, 9)
	to := migrate.Location{Kind: migrate.BoltDB(), Path: filepath.Join(t.TempDir(), "raft.db")}
	_, err := migrate.Run(t.Context(), from, to, migrate.Options{Progress: func(migrate.Phase, logstore.CopyProgress) {
		if err := os.WriteFile(to.Path, []byte("another log"), 0o600); err != nil {
			t.Error(err)
		}
	}})
	if text, _ := os.ReadFile(to.Path); !errors.Is(err, migrate.ErrTargetExists) || string(text) != "another log" {
		t.Fatalf("%v; the target has %d bytes", err, len(text))
	}
}

func TestUnusablePathIsNoDamage(t *testing.T) {
	path := filepath.Join(fill(t, migrate.BoltDB(), filepath.Join(t.TempDir(), "file"), 1, 1).Path, "below")
	for _, k := range onDisk() {
		if s, err := k.Open(path); s != nil || err == nil || errors.Is(err, logstore.ErrCorrupt) {
			t.Errorf("%s: Open: %T, %v", k.Name, s, err)
		}
		if s, err := k.OpenSource(path); s != nil || err == nil || errors.Is(err, logstore.ErrCorrupt) {
			t.Errorf("%s: OpenSource: %T, %v", k.Name, s, err)
		}
	}
}
