package mirror

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/lab/aionfiles"
)

// loneDir returns the data directory of a lone server whose logs have some records.
func loneDir(t *testing.T, rows, catalog []format.Payload) string {
	dir := directory(t.TempDir())
	err := errors.Join(dir.create(), os.WriteFile(dir.path(format.Storage), aionfiles.Storage("durable"), 0o600))
	for l, payloads := range [][]format.Payload{rows, catalog} {
		b, chain := format.Header(1), format.Chain{}
		for _, p := range payloads {
			b = chain.Encode(b, 1, p)
		}
		err = errors.Join(err, os.WriteFile(dir.path(format.Log(l).Segment(1)), b, 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	return string(dir)
}

func TestRecordsThatAMirrorCannotKeepAreRefused(t *testing.T) {
	plain := format.NewPayload(format.Begin, 1)
	framed := func(compression, database byte) []format.Payload {
		return []format.Payload{plain, append(format.Payload{0xff, 3, compression, 11: database, 18: 0}, plain...)}
	}
	for want, records := range map[string][]format.Payload{"<nil>": framed(0, 1), "is compressed": framed(1, 1),
		"belongs to database 2": framed(0, 2), "of a later AionDB": {format.NewPayload(200, 1)}} {
		for _, from := range []string{loneDir(t, records, nil), loneDir(t, nil, records)} {
			_, err := Adopt(t.TempDir(), from, func(string) error { return nil })
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	}
}

func TestAdoptionForgetsTheIndexOfADroppedKey(t *testing.T) {
	text := func(kind format.Kind, form string, args ...any) format.Payload {
		return append(format.NewPayload(kind, 1), aionfiles.Text(form, args...)...)
	}
	index := func(id, table int) format.Payload {
		return text(format.DescribeIndex, `{"index_id":%d,"table_id":%d,"name":{"name":"i%[1]d"},"unique":true}`, id, table)
	}
	overload := func(of string) format.Payload {
		return text(format.CreateFunction, `{"name":"f","params":[{"data_type":%q}]}`, of)
	}
	commit := format.NewPayload(format.Commit, 1, 0)
	// The index 1 is dropped, and 2 is kept. Nothing explains why 3 has no storage.
	from := loneDir(t, []format.Payload{format.NewPayload(format.CreateIndex, 1, 1, 7),
		format.NewPayload(format.CreateIndex, 1, 2, 7), commit, format.NewPayload(format.DropIndex, 1, 1), commit},
		[]format.Payload{index(1, 7), index(2, 7), index(3, 8), overload("Int"), overload("Text"), commit,
			text(format.DescribeTable, `{"table_id":7}`), text(format.DropFunction, "f"), commit})
	var forgotten []string
	found, err := Adopt(t.TempDir(), from, func(dataDir string) error {
		records, err := aionfiles.ReadLog(filepath.Join(dataDir, format.Catalog.Dir()))
		for _, r := range records {
			if r.Kind == aionfiles.ForgetIndex {
				forgotten = append(forgotten, fmt.Sprintf("%d at %d", r.Data[0], r.LSN))
			}
		}
		return err
	})
	if got := fmt.Sprint(forgotten, found.DroppedKeys, found.Overloaded, err); got != "[1 at 3] [i1] [f] <nil>" {
		t.Error(got)
	}
}

func TestTrialLeavesAPlainDirectoryAsItIs(t *testing.T) {
	r, plain := newRig(t), t.TempDir()
	r.write(r.rows, "W1 C1")
	r.ship()
	_, err := r.mirror.WritePlain(plain)
	r.Must(err)
	r.Must(TryPlain(plain, func(dataDir string) error {
		log, got := r.open(dataDir, format.Rows)
		if r.write(log, "W2 C2"); got != "W1 C1" {
			t.Errorf("the server finds %q", got)
		}
		return nil
	}))
	if _, got := r.open(plain, format.Rows); got != "W1 C1" {
		t.Errorf("the directory has %q", got)
	}
}

func (r *rig) peek() *Still {
	r.T.Helper()
	still, err := Peek(r.Dir(1))
	r.Must(err)
	r.T.Cleanup(still.Close)
	return still
}

func TestStillOfARunningNode(t *testing.T) {
	r, plain := newRig(t), t.TempDir()
	r.write(r.rows, "W1 C1")
	r.ship()
	_, _, err := r.mirror.Save()
	r.Must(err)
	r.write(r.rows, "W2 C2")
	r.ship()
	still := r.peek()
	r.write(r.rows, "W3 C3")
	r.ship()
	r.Must(still.Verify(io.Discard))
	r.Must(os.Remove(r.mirror.files.path(format.Rows.Segment(1)))) // as a checkpoint does
	_, err = still.WritePlain(plain, nil, io.Discard)
	if _, got := r.open(plain, format.Rows); err != nil || got != "W1 C1 W2 C2" {
		t.Errorf("%q, %v", got, err)
	}
}

func TestVerifyFindsDamage(t *testing.T) {
	r, name := newRig(t), format.Rows.Segment(1)
	r.write(r.rows, "W1 C1")
	r.ship()
	_, _, err := r.mirror.Save()
	r.Must(err)
	r.write(r.rows, "W2 C2")
	r.ship()
	r.Stop(1)
	sound := r.edit(name, bytes.Clone)
	flip := func(at int) []byte { b := bytes.Clone(sound); b[at] ^= 0x40; return b }
	for want, b := range map[string][]byte{"<nil>": sound, "wrong checksum": flip(format.HeaderBytes + 4),
		"differs at byte": flip(len(sound) - 12), "instead of": append(bytes.Clone(sound), 1)} {
		r.edit(name, func([]byte) []byte { return b })
		if err := r.peek().Verify(io.Discard); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
