package migrate_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/migrate"
)

func onDisk() []migrate.Kind {
	return []migrate.Kind{migrate.JSONL(), migrate.WAL(), migrate.BoltDB()}
}

// fill creates a store with the entries from first to last, and closes it.
func fill(t testing.TB, k migrate.Kind, path string, first, last uint64) migrate.Location {
	t.Helper()
	s, err := k.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	var logs []*raft.Log
	for i := first; i <= last; i++ {
		l := &raft.Log{Index: i, Term: 1 + i/9, Type: raft.LogType(i % 2), Data: bytes.Repeat([]byte{byte(i)}, int(i%40)+1)}
		if i%3 == 0 {
			l.Extensions, l.AppendedAt = []byte("ext"), time.Unix(int64(i), 9)
		}
		if logs = append(logs, l); len(logs) == 7 || i == last {
			if err := s.StoreLogs(logs); err != nil {
				t.Fatal(err)
			}
			logs = nil
		}
	}
	err = errors.Join(s.SetUint64([]byte(logstore.KeyCurrentTerm), 300),
		s.SetUint64([]byte(logstore.KeyLastVoteTerm), 299),
		s.Set([]byte(logstore.KeyLastVoteCand), []byte("10.0.0.1:7600")), s.Set([]byte("own"), []byte("value")),
		s.Set([]byte("cleared"), nil), s.Close())
	if err != nil {
		t.Fatal(err)
	}
	return migrate.Location{Kind: k, Path: path}
}

// tree returns the names and contents of all files under path.
func tree(t testing.TB, path string) string {
	t.Helper()
	var b strings.Builder
	err := filepath.WalkDir(path, func(p string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := os.ReadFile(p)
		fmt.Fprintf(&b, "%s %x\n", p, content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return b.String()
}

//test:long
func TestMigrateBetweenAllKinds(t *testing.T) {
	for _, a := range onDisk() {
		for _, b := range onDisk() {
			t.Run(a.Name+" to "+b.Name, func(t *testing.T) {
				dir := t.TempDir()
				from := fill(t, a, filepath.Join(dir, "source"), 11, 250)
				to := migrate.Location{Kind: b, Path: filepath.Join(dir, "target")}
				before := tree(t, from.Path)
				phases := make(map[migrate.Phase]int)
				report, err := migrate.Run(t.Context(), from, to, migrate.Options{
					Progress: func(p migrate.Phase, c logstore.CopyProgress) { phases[p]++ },
				})
				if err != nil || report.First != 11 || report.Last != 250 || report.Keys != 5 {
					t.Fatalf("%+v, %v", report, err)
				}
				if phases[migrate.Copying] == 0 || phases[migrate.Comparing] == 0 {
					t.Fatalf("progress: %v", phases)
				}
				if tree(t, from.Path) != before {
					t.Fatal("the source has changed")
				}
				if _, err := os.Stat(to.Path + migrate.PartialSuffix); err == nil {
					t.Fatal("a partial target is left")
				}
				// The target works as a store.
				s, err := b.Open(to.Path)
				if err != nil {
					t.Fatal(err)
				}
				var l raft.Log
				term, termErr := s.GetUint64([]byte(logstore.KeyCurrentTerm))
				cand, candErr := s.Get([]byte(logstore.KeyLastVoteCand))
				if value, err := s.Get([]byte("cleared")); value != nil || err != nil {
					t.Errorf("a value that was nil is now %#v, %v", value, err)
				}
				if err := errors.Join(s.GetLog(12, &l), termErr, candErr, s.StoreLog(&raft.Log{Index: 251, Term: 300}),
					s.Close()); err != nil {
					t.Fatal(err)
				}
				if l.Term != 2 || !l.AppendedAt.Equal(time.Unix(12, 9)) || term != 300 || string(cand) != "10.0.0.1:7600" {
					t.Fatalf("%+v, term %d, candidate %q", l, term, cand)
				}
			})
		}
	}
}

// TestMigrateResumes interrupts a migration at every call of Progress.
//
//test:long
func TestMigrateResumes(t *testing.T) {
	for _, k := range onDisk() {
		t.Run(k.Name, func(t *testing.T) {
			dir := t.TempDir()
			from := fill(t, migrate.BoltDB(), filepath.Join(dir, "raft.db"), 1, 2000)
			to := migrate.Location{Kind: k, Path: filepath.Join(dir, "target")}
			for stopAt := 1; ; stopAt++ {
				if stopAt > 20 {
					t.Fatal("the migration makes no progress")
				}
				ctx, cancel := context.WithCancel(t.Context())
				n := 0
				_, err := migrate.Run(ctx, from, to,
					migrate.Options{BatchBytes: 8 << 10, Progress: func(migrate.Phase, logstore.CopyProgress) {
						if n++; n == stopAt {
							cancel()
						}
					}})
				cancel()
				if err == nil {
					break
				}
				if !errors.Is(err, context.Canceled) {
					t.Fatal(err)
				}
				if _, err := os.Stat(to.Path); err == nil {
					t.Fatal("an interrupted migration left a target")
				}
			}
			s, err := k.OpenSource(to.Path)
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			if last, err := s.LastIndex(); last != 2000 || err != nil {
				t.Fatalf("last index %d, %v", last, err)
			}
		})
	}
}

// TestMigrateStartsOver starts with unusable partial targets.
func TestMigrateStartsOver(t *testing.T) {
	for _, k := range onDisk() {
		t.Run(k.Name, func(t *testing.T) {
			dir := t.TempDir()
			from := fill(t, migrate.JSONL(), filepath.Join(dir, "source"), 5, 90)
			to := migrate.Location{Kind: k, Path: filepath.Join(dir, "target")}
			fill(t, k, to.Path+migrate.PartialSuffix, 1, 20) // from another source
			if _, err := migrate.Run(t.Context(), from, to, migrate.Options{}); err != nil {
				t.Fatal(err)
			}
		})
	}
	dir := t.TempDir()
	from := fill(t, migrate.JSONL(), filepath.Join(dir, "source"), 5, 90)
	to := migrate.Location{Kind: migrate.BoltDB(), Path: filepath.Join(dir, "target")}
	if err := os.WriteFile(to.Path+migrate.PartialSuffix, bytes.Repeat([]byte{1}, 5000), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := migrate.Run(t.Context(), from, to, migrate.Options{}); err != nil {
		t.Fatalf("with a partial target of garbage: %v", err)
	}
}

func TestMigrateRefuses(t *testing.T) {
	for _, k := range onDisk() {
		t.Run(k.Name, func(t *testing.T) {
			dir := t.TempDir()
			from := fill(t, k, filepath.Join(dir, "source"), 1, 30)
			to := migrate.Location{Kind: migrate.JSONL(), Path: filepath.Join(dir, "target")}
			check := func(what string, want error) {
				t.Helper()
				if _, err := migrate.Run(t.Context(), from, to, migrate.Options{}); !errors.Is(err, want) {
					t.Errorf("%s: %v", what, err)
				}
				if _, err := os.Stat(to.Path + migrate.PartialSuffix); err == nil {
					t.Errorf("%s: a partial target is left", what)
				}
			}
			held, err := k.Open(from.Path)
			if err != nil {
				t.Fatal(err)
			}
			check("a source in use", logstore.ErrInUse)
			if err := held.Close(); err != nil {
				t.Fatal(err)
			}
			if err := os.MkdirAll(filepath.Join(to.Path, "something"), 0o700); err != nil {
				t.Fatal(err)
			}
			check("a target that exists", migrate.ErrTargetExists)
			os.RemoveAll(to.Path)
			damage(t, from.Path)
			check("a damaged source", logstore.ErrCorrupt)
			from.Path = filepath.Join(dir, "none")
			check("no source", fs.ErrNotExist)
		})
	}
	m := migrate.Location{Kind: migrate.Memory()}
	if _, err := migrate.Run(t.Context(), m, m, migrate.Options{}); err == nil {
		t.Error("a store in memory was migrated")
	}
}

// damage truncates the log at path if it is a file, or overwrites a byte in the
// middle of the log if it is a directory.
func damage(t testing.TB, path string) {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if !info.IsDir() {
		if err := os.Truncate(path, info.Size()/4); err != nil {
			t.Fatal(err)
		}
		return
	}
	list, err := os.ReadDir(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range list {
		if strings.HasSuffix(e.Name(), ".wal") || strings.HasSuffix(e.Name(), "log.jsonl") {
			f, err := os.OpenFile(filepath.Join(path, e.Name()), os.O_WRONLY, 0)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := f.WriteAt([]byte("#"), 300); err != nil {
				t.Fatal(err)
			}
			f.Close()
		}
	}
}

func TestRegistry(t *testing.T) {
	r := migrate.All()
	if got := fmt.Sprint(r.Names()); got != "[jsonl wal boltdb memory]" {
		t.Fatalf("kinds: %s", got)
	}
	dir := t.TempDir()
	for _, k := range onDisk() {
		path := filepath.Join(dir, k.Name)
		s, err := r.Open(k.Name + ":" + path)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(s.StoreLog(&raft.Log{Index: 1, Term: 1}), s.SetUint64([]byte("n"), 7), s.Close()); err != nil {
			t.Fatal(err)
		}
		found := r.Detect(path)
		if len(found) != 1 || found[0].Name != k.Name {
			t.Errorf("Detect(%s) = %v", k.Name, found)
		}
		if !strings.Contains(k.Program(path), path) {
			t.Errorf("%s: the program does not contain the path", k.Name)
		}
	}
	for text, want := range map[string]string{
		"bolt:/x": "known kinds are jsonl, wal, boltdb, memory", "jsonl": "want KIND:PATH", "wal:": "the path is missing",
	} {
		if _, err := r.Parse(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Parse(%q): %v", text, err)
		}
	}
	if l, err := r.Parse("jsonl:C:/a:b"); err != nil || l.Path != "C:/a:b" {
		t.Errorf("a path with colons: %v, %v", l, err)
	}
	if _, err := r.Parse("no:x"); !errors.Is(err, migrate.ErrUnknownKind) {
		t.Errorf("an unknown kind: %v", err)
	}
}
