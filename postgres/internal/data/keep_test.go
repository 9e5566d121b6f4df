package data

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

// The copy needs none of the places of the data, which a rewind changes, and leaves nothing there.
func TestCopyHasTablespacesAndWALInside(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	s := &process.Server{Home: &process.Home{Dir: t.TempDir()}}
	s.Installed.Store(&process.Programs{Major: 15})
	space, log, outside := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "secret")
	const segment = "000000030000000000000001"
	want := map[string]string{
		"base/5/1259":                         s.DataPath("base/5/1259"),
		"pg_tblspc/16384/PG_15_202209061/5/1": filepath.Join(space, "PG_15_202209061/5/1"),
		"pg_wal/" + segment:                   filepath.Join(log, segment),
	}
	for name, path := range want {
		must(errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(name), 0o600)))
	}
	must(errors.Join(os.Mkdir(s.DataPath("pg_tblspc"), 0o700), os.Symlink(space, s.DataPath("pg_tblspc/16384")),
		os.Symlink(log, s.DataPath(WalLink)), os.WriteFile(outside, nil, 0o600),
		os.Symlink(outside, s.DataPath("server.key")),
		os.WriteFile(filepath.Join(log, "notes"), nil, 0o600)))

	st, kept := &Store{Server: s}, s.Path(keepingDir)
	ended, cancel := context.WithCancel(t.Context())
	if cancel(); st.copyData(ended, s.Path("ended")) == nil {
		t.Error("the copy goes on after the end of the node")
	}
	must(st.copyData(t.Context(), kept))
	if SharesPlaces(s.Home) {
		t.Error("the copy prevents a rewind")
	}
	moved := s.Path("moved")
	must(errors.Join(os.Rename(kept, moved), os.RemoveAll(space), os.RemoveAll(log), os.RemoveAll(s.Data())))
	for name := range want {
		if text, err := os.ReadFile(filepath.Join(moved, name)); string(text) != name {
			t.Errorf("%s has %q: %v", name, text, err)
		}
	}
	if !files.IsLink(filepath.Join(moved, "server.key")) || files.Exists(filepath.Join(moved, "pg_wal/notes")) {
		t.Error("the copy has files that are no part of the data")
	}
}
