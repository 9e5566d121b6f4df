package inventory

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

func segment(lsn uint64) []byte {
	chain := format.ChainAt(lsn)
	return chain.Encode(format.Header(1), 1, format.NewPayload(format.Commit, 1))
}

// edits has the new content of files. nil removes one.
type edits map[string][]byte

func (e edits) apply(t testing.TB, dir string) {
	for name, data := range e {
		path := filepath.Join(dir, name)
		err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.RemoveAll(path))
		if data != nil {
			err = os.WriteFile(path, data, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func backup(t testing.TB) string {
	dir := t.TempDir()
	edits{format.Storage: []byte("storage"), format.Snapshot: []byte("snapshot"), format.Rows.Segment(2): segment(1),
		format.Rows.Segment(3): format.Header(1), format.Catalog.Segment(1): segment(1),
		format.Catalog.Segment(2): format.Header(1)}.apply(t, dir)
	if err := Write(dir, io.Discard); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestAnyDamagedFileIsNamed(t *testing.T) {
	dir := backup(t)
	names, _ := files(dir)
	for _, name := range append(names, listNames...) {
		sound, _ := os.ReadFile(filepath.Join(dir, name))
		forms := [][]byte{nil, {}, append(bytes.Clone(sound), '\n')}
		for at := len(sound) - 1; at >= 0; at -= 1 + len(sound)/50 {
			changed := bytes.Clone(sound)
			changed[at] ^= 1
			forms = append(forms, sound[:at], changed)
		}
		for _, form := range forms {
			edits{name: form}.apply(t, dir)
			if _, err := Check(dir, io.Discard); !errors.Is(err, ErrMismatch) ||
				!strings.Contains(err.Error(), filepath.Join(dir, name)) {
				t.Fatalf("%s as %q: %v", name, form, err)
			}
		}
		edits{name: sound}.apply(t, dir)
	}
	if r, err := Check(dir, io.Discard); err != nil || r != (Result{Listed: true}) {
		t.Error(r, err)
	}
}

func TestServerIsToldFromDamage(t *testing.T) {
	rows := format.Rows.Segment
	for name, c := range map[string]struct {
		edits
		unlisted bool
		refusal  string
	}{
		"continued":          {edits: edits{rows(3): segment(2), rows(4): segment(3)}},
		"checkpoint":         {edits: edits{rows(2): nil, rows(3): nil, rows(9): segment(9), format.Snapshot: {1}}},
		"continued, but cut": {edits{rows(3): segment(2), format.Catalog.Segment(2): nil}, false, "2.log is missing"},
		"cut and continued":  {edits{rows(2): segment(5), rows(3): nil}, false, rows(2)},
		"over an older one":  {edits{rows(4): segment(2)}, false, rows(4) + " does not belong"},
		"two backups":        {edits{listNames[1]: list{}.encode()}, false, "another backup"},
		"no list":            {unlisted: true},
		"no list, no end":    {edits{rows(3): nil}, true, rows(3) + " is missing"},
		"no list, cut":       {edits{rows(2): format.Header(1)}, true, "lengths of the log segments"},
		"no list, continued": {edits{rows(3): segment(2), "wal/table_pages/1": {}}, true, ""},
	} {
		dir := backup(t)
		if c.apply(t, dir); c.unlisted {
			edits{listNames[0]: nil, listNames[1]: nil}.apply(t, dir)
		}
		r, err := Check(dir, io.Discard)
		if (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) ||
			err == nil && r != (Result{Listed: !c.unlisted, Used: c.edits != nil}) {
			t.Errorf("%s: %+v, %v", name, r, err)
		}
	}
}

func TestUnmarkedBackupNeedsItsEnd(t *testing.T) {
	for trace, want := range map[string]error{"notes": ErrMismatch, "wal/pages/1": nil, "security/audit": nil} {
		dir := backup(t)
		edits{Origin: nil, listNames[0]: nil, listNames[1]: nil, format.Rows.Segment(3): nil, trace: {}}.apply(t, dir)
		if _, err := Check(dir, io.Discard); !errors.Is(err, want) {
			t.Errorf("%s: %v", trace, err)
		}
	}
}

func FuzzListStaysInItsDirectory(f *testing.F) {
	for _, name := range []string{format.Storage, "../other"} {
		f.Add(list{Format: listFormat, Files: map[string]content{name: {}}}.encode())
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		l, fault := parseList(text)
		for name := range l.Files {
			if fault == "" && !filepath.IsLocal(name) {
				t.Fatal(name)
			}
		}
	})
}
