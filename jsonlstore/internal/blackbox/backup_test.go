package blackbox

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/config"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/logstore/storetest"
)

// busyFS calls change before the at-th time that a file in dir is opened or read.
type busyFS struct {
	vfs.FS
	dir    string
	at     int
	change func()
}

func (b *busyFS) step() {
	if b.at--; b.at == 0 {
		b.change()
	}
}

func (b *busyFS) Open(name string) (vfs.File, error) {
	if filepath.Dir(name) != b.dir {
		return b.FS.Open(name)
	}
	b.step()
	file, err := b.FS.Open(name)
	if err != nil {
		return nil, err
	}
	return busyFile{file, b}, nil
}

type busyFile struct {
	vfs.File
	fs *busyFS
}

func (f busyFile) ReadAt(p []byte, at int64) (int, error) {
	f.fs.step()
	return f.File.ReadAt(p, at)
}

// unsyncedFS skips syncs, which only slow down a test without crashes.
type unsyncedFS struct{ vfs.OS }

type unsyncedFile struct{ vfs.File }

func (unsyncedFile) Sync() error { return nil }

func (unsyncedFS) SyncDir(string) error { return nil }

func (f unsyncedFS) Create(name string, perm fs.FileMode) (vfs.File, error) {
	file, err := f.OS.Create(name, perm)
	return unsyncedFile{file}, err
}

//test:long
func TestBackupOfALogThatChanges(t *testing.T) {
	term := []byte(logstore.KeyCurrentTerm)
	grow := func(s logstore.Store, from, to, term uint64) (err error) {
		for _, l := range span(from, to, term) {
			err = errors.Join(err, s.StoreLog(l))
		}
		return err
	}
	for name, change := range map[string]func(logstore.Store) error{
		"sealed":    func(s logstore.Store) error { return grow(s, 10, 15, 3) },
		"compacted": func(s logstore.Store) error { return s.DeleteRange(1, 7) },
		"replaced":  func(s logstore.Store) error { return errors.Join(s.DeleteRange(5, 9), grow(s, 5, 9, 3)) },
		"emptied":   func(s logstore.Store) error { return errors.Join(s.DeleteRange(1, 9), grow(s, 20, 25, 3)) },
	} {
		t.Run(name, func(t *testing.T) {
			for at, changed := 1, true; changed; at++ {
				dir, to := t.TempDir(), filepath.Join(t.TempDir(), "copy")
				live, before := mustOpen(t, dir, inParts(unsyncedFS{}, 200)), logstore.NewMemory()
				for _, s := range []logstore.Store{live, before} {
					must(t, s.SetUint64(term, 2), s.Set([]byte("own"), []byte("value")), grow(s, 1, 2, 1), grow(s, 3, 9, 2))
				}
				changed = false
				busy := &busyFS{unsyncedFS{}, dir, at, func() { changed = true; must(t, live.SetUint64(term, 3), change(live)) }}
				report, err := Backup(t.Context(), dir, to, onMem(busy))
				if err != nil || !report.OK() {
					t.Fatalf("change at read %d: %v, %v", at, err, report.Damage)
				}
				copied := mustOpen(t, to, onMem(unsyncedFS{}))
				if old, now := storetest.DiffLog(before, copied), storetest.DiffLog(live, copied); old != "" && now != "" &&
					!isPrefix(copied, live, before) {
					t.Errorf("change at read %d: the copy is neither the old log (%.40s) nor the new one (%.40s)", at, old, now)
				}
				if own, _ := copied.Get([]byte("own")); string(own) != "value" ||
					report.State.CurrentTerm < report.Terms[len(report.Terms)-1].Term {
					t.Errorf("change at read %d: value %q, state %+v, terms %v", at, own, report.State, report.Terms)
				}
				must(t, live.Close(), copied.Close())
			}
		})
	}
}

// isPrefix reports whether the log of copied begins that of live, and is not shorter than it was before.
func isPrefix(copied, live, before logstore.Store) bool {
	first, _ := live.FirstIndex()
	last, _ := copied.LastIndex()
	for index := first; index <= last; index++ {
		var a, b raft.Log
		if copied.GetLog(index, &a) != nil || live.GetLog(index, &b) != nil || a.Term != b.Term {
			return false
		}
	}
	atLeast, _ := before.LastIndex()
	return last >= max(first, atLeast)
}

func TestFailedBackupLeavesNothing(t *testing.T) {
	root := t.TempDir()
	dir, to := filepath.Join(root, "raft"), filepath.Join(root, "copy")
	s := mustOpen(t, dir, tune(func(o *config.Options) { o.PartBytes = 1 }))
	must(t, s.StoreLogs(span(1, 2, 1)), s.StoreLogs(span(3, 4, 1)), s.Close())
	refused := func(ctx context.Context, dir, to string, want error) {
		t.Helper()
		before := slices.Sorted(maps.Keys(tree(t, root)))
		if _, err := Backup(ctx, dir, to); !errors.Is(err, want) {
			t.Errorf("Backup: %v, want %v", err, want)
		}
		if after := slices.Sorted(maps.Keys(tree(t, root))); !slices.Equal(before, after) {
			t.Errorf("the files were %q, and are %q", before, after)
		}
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	refused(ended, dir, to, context.Canceled)
	refused(t.Context(), root, to, fs.ErrNotExist)
	refused(t.Context(), dir, dir+"/", fs.ErrExist)

	must(t, os.WriteFile(logfile.IndexPath(dir, 1), []byte("damaged"), 0o600))
	if report, err := Backup(t.Context(), dir, to+"2"); err != nil || report.Entries != 4 {
		t.Errorf("with a damaged index file: %d entries, %v", report.Entries, err)
	}
	for _, path := range []string{filepath.Join(dir, StateFile), logfile.PartPath(dir, 1)} {
		text, err := os.ReadFile(path)
		must(t, err, os.WriteFile(path, []byte(strings.Replace(string(text), "1", "2", 1)), 0o600))
		refused(t.Context(), dir, to, logstore.ErrCorrupt)
		must(t, os.WriteFile(path, text, 0o600))
	}
}
