package mirror

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/lab/aionfiles"
	"github.com/aiondb/aiondb-ha/internal/lab/handrun"
	"github.com/aiondb/aiondb-ha/internal/replog"
	"github.com/aiondb/aiondb-ha/protocol"
)

// rig is a mirror on a log of its own, with a test in the place of the server.
type rig struct {
	*handrun.Group[*replog.DB]
	mirror        *Mirror
	tail          *Tail
	rows, catalog *aionfiles.Log
	shipping      Shipping
}

func newRig(t *testing.T) *rig {
	r := &rig{}
	r.Group = handrun.New(t, 1, func(id protocol.NodeID, l net.Listener) (*replog.DB, error) {
		r.mirror = New(r.Dir(id))
		return replog.Open(replog.Config{Dir: r.Dir(id), NodeID: id, Machine: r.mirror, Listener: l})
	})
	r.shipping = Shipping{MaxLogBytes: 1 << 30, AwaitCommits: func() error { return nil }, AwaitDefinitions: func() {},
		HasIndex:   func(uint64) (bool, error) { return false, nil },
		QuietBytes: func(Summary) int64 { return 1 << 30 },
		Append:     func(change []byte) error { _, _, err := r.DBs[1].Append(t.Context(), change); return err }}
	r.Start(1)
	r.promote()
	dir := t.TempDir()
	var err error
	r.tail, err = r.mirror.Stage(dir)
	r.Must(errors.Join(err, os.WriteFile(filepath.Join(dir, format.Storage), aionfiles.Storage("durable"), 0o600)))
	r.rows, _ = r.open(dir, format.Rows)
	r.catalog, _ = r.open(dir, format.Catalog)
	r.Must(r.tail.Attach())
	t.Cleanup(r.tail.Close)
	return r
}

func (r *rig) promote() {
	r.Promote(1)
	_, err := r.DBs[1].Current(r.Context(), func() error { return nil })
	r.Must(err)
}

const kinds = "BCAW" // begin, commit, abort, write

// open returns a log and its records without the begins, such as "W1 C1".
func (r *rig) open(dir string, l format.Log) (*aionfiles.Log, string) {
	log, records, err := aionfiles.OpenLog(filepath.Join(dir, l.Dir()))
	r.Must(err)
	r.T.Cleanup(func() { log.File.Close() })
	var words []string
	for _, record := range records {
		if record.Kind != aionfiles.Begin {
			words = append(words, fmt.Sprintf("%c%d", kinds[min(record.Kind, aionfiles.Row)], record.Transaction))
		}
	}
	return log, strings.Join(words, " ")
}

func (r *rig) write(log *aionfiles.Log, words string) {
	for word := range strings.FieldsSeq(words) {
		r.Must(log.Append(byte(strings.IndexByte(kinds, word[0])), uint64(word[1]-'0'), nil))
	}
}

func (r *rig) ship() {
	r.T.Helper()
	r.Must(r.tail.Ship(r.shipping))
}

// want checks what a new server would find.
func (r *rig) want(rows, catalog string) (dir string) {
	r.T.Helper()
	dir = r.T.TempDir()
	_, err := r.mirror.Stage(dir)
	r.Must(err)
	_, gotRows := r.open(dir, format.Rows)
	if _, got := r.open(dir, format.Catalog); gotRows != rows || got != catalog {
		r.T.Fatalf("got %q and %q, want %q and %q", gotRows, got, rows, catalog)
	}
	return dir
}

func (r *rig) reopen(meanwhile func()) {
	r.T.Helper()
	r.Stop(1)
	meanwhile()
	r.Start(1)
	r.promote()
}

func (r *rig) edit(name string, change func([]byte) []byte) []byte {
	b, _ := os.ReadFile(r.mirror.files.path(name))
	b = change(b)
	r.Must(os.WriteFile(r.mirror.files.path(name), b, 0o600))
	return b
}

func TestRoundHasBothHalvesOfACommit(t *testing.T) {
	r := newRig(t)
	r.write(r.rows, "W1 C1")
	r.write(r.catalog, "W1")
	r.shipping.AwaitCommits = func() error {
		r.write(r.catalog, "C1")
		r.write(r.rows, "W2 C2") // after the cut
		r.write(r.catalog, "W2 C2 W3")
		return nil
	}
	r.ship()
	r.want("W1 C1", "W1 C1")
	r.shipping.AwaitCommits = nil // the last commit is whole
	r.ship()
	r.want("W1 C1 W2 C2", "W1 C1 W2 C2")
	r.shipping.Append = nil // nothing is new
	r.ship()
}

func TestOnlyCommittedTransactionsAreShipped(t *testing.T) {
	r := newRig(t)
	r.write(r.rows, "W1 W2 W3 A2")
	r.Must(r.rows.Rotate())
	for _, b := range (aionfiles.Record{LSN: 5, Kind: aionfiles.Commit, Transaction: 1}).Encode() {
		r.ship()
		r.want("", "")
		r.rows.File.Write([]byte{b})
	}
	r.ship()
	r.want("W1 C1", "")
	if left, _ := format.Rows.Segments(string(r.tail.dir)); len(left) != 1 {
		t.Errorf("the server keeps the segments %v", left)
	}
}

// These are the logs of a server that goes on after a failed append.
func TestDamagedLogOfTheServer(t *testing.T) {
	second := aionfiles.Record{LSN: 3, Kind: aionfiles.Row, Transaction: 1}.Encode()
	for name, damage := range map[string]func(*rig){
		"zeros":     func(r *rig) { r.rows.File.Write(make([]byte, 25)) },
		"padded":    func(r *rig) { r.rows.File.Write(slices.Concat(second[:15], make([]byte, 10))) },
		"gap":       func(r *rig) { r.rows.LSN++; r.write(r.rows, "W1") },
		"truncated": func(r *rig) { r.rows.File.Truncate(format.HeaderBytes) },
		"replaced":  func(r *rig) { r.rows.File.Truncate(format.HeaderBytes); r.rows.LSN = 0; r.write(r.rows, "W2 C2") },
		"torn":      func(r *rig) { r.rows.File.Write(second[:15]); r.rows.Rotate() },
	} {
		r := newRig(t)
		r.write(r.rows, "W1 C1")
		r.ship()
		damage(r)
		if err := r.tail.Ship(r.shipping); !errors.Is(err, format.ErrDamaged) {
			t.Errorf("%s: %v", name, err)
		}
		r.want("W1 C1", "")
	}
}

//test:long
func TestRoundIsWholeOrAbsent(t *testing.T) {
	for parts := 1; parts <= 4; parts++ {
		r := newRig(t)
		r.Must(r.rows.Append(aionfiles.Row, 1, make([]byte, 2*partBytes)))
		r.write(r.rows, "C1")
		interrupted, left := r.shipping, parts
		interrupted.Append = func(change []byte) error {
			r.Must(r.shipping.Append(change))
			left--
			return map[int]error{0: replog.ErrUnknownOutcome}[left]
		}
		if err := r.tail.Ship(interrupted); err == nil {
			t.Fatalf("fewer than %d parts", parts)
		}
		r.promote()
		r.want(map[int]string{4: "W1 C1"}[parts], "")
		r.write(r.rows, "W2 C2")
		r.ship()
		_, _, err := r.mirror.Save()
		r.reopen(func() { r.Must(err) })
		r.want("W1 C1 W2 C2", "")
	}
}

func TestCheckpointDividesNoTransaction(t *testing.T) {
	for _, crash := range []string{"never", "before the manifest", "after the manifest"} {
		r := newRig(t)
		r.write(r.rows, "W1 W2 C1")
		r.ship()
		r.shipping.QuietBytes = func(s Summary) int64 { return s.UnquietBytes + 1 } // due within the transaction
		r.write(r.rows, "C2")
		r.ship()
		r.shipping.QuietBytes = func(Summary) int64 { return 1 << 30 }
		r.write(r.rows, "W3 W4 C4")
		r.ship()
		scratch, backup := filepath.Join(t.TempDir(), "scratch"), t.TempDir()
		r.Must(os.CopyFS(backup, os.DirFS(string(r.mirror.files))))
		r.Must(r.mirror.Checkpoint(scratch, func() error {
			log, rows := r.open(scratch, format.Rows)
			if r.write(log, "B9"); rows != "W1 C1 W2 C2" {
				t.Errorf("a snapshot of %s", rows)
			}
			return os.WriteFile(filepath.Join(scratch, format.Snapshot), aionfiles.Snapshot(log.LSN), 0o600)
		}, func(*Schema) error {
			lsn, _ := aionfiles.ReadSnapshot(scratch)
			if _, rows := r.open(scratch, format.Rows); rows != "C2" || lsn != 6 {
				t.Errorf("a trial of LSN %d and %s", lsn, rows)
			}
			return nil
		}))
		rows, lsn := "C2 W4 C4", uint64(6)
		r.reopen(func() {
			undo := func(name string) { r.Must(os.Rename(filepath.Join(backup, name), r.mirror.files.path(name))) }
			if crash != "never" {
				r.Must(os.Rename(r.mirror.files.path(format.Snapshot), filepath.Join(r.Dir(1), snapshotName)))
				undo(format.Rows.Segment(1))
			}
			if crash == "before the manifest" {
				undo(ManifestName)
				rows, lsn = "W1 C1 W2 "+rows, 0
			}
		})
		if got, _ := aionfiles.ReadSnapshot(r.want(rows, "")); got != lsn {
			t.Errorf("crash %s: a snapshot at LSN %d, want %d", crash, got, lsn)
		}
	}
}

// halfSaved returns a mirror whose manifest covers the first of two transactions.
func halfSaved(t *testing.T) *rig {
	r := newRig(t)
	r.write(r.rows, "W1 C1")
	r.ship()
	_, _, err := r.mirror.Save()
	r.Must(err)
	r.write(r.rows, "W2 C2")
	r.ship()
	return r
}

func TestAppendsThatAPowerFailureLost(t *testing.T) {
	r := halfSaved(t)
	for _, loss := range []func([]byte) []byte{
		func(b []byte) []byte { return b[:len(b)-9] },
		func(b []byte) []byte { clear(b[len(b)-20:]); return b },
	} {
		r.reopen(func() { r.edit(format.Rows.Segment(1), loss) })
		r.want("W1 C1 W2 C2", "")
	}
}

func TestChangedFilesAreRefused(t *testing.T) {
	first := format.Rows.Segment(1)
	grow := func(b []byte) []byte { return append(b, 1) }
	for i, c := range []struct {
		name   string
		change func([]byte) []byte
	}{
		{first, grow}, {format.Rows.Segment(2), grow}, {format.Snapshot, grow},
		{first, func(b []byte) []byte { return b[:30] }},
		{first, func(b []byte) []byte { b[30]++; return b }},
		{first, func(b []byte) []byte { b[len(b)-8]++; return b }},
	} {
		r := halfSaved(t)
		changed := r.edit(c.name, c.change)
		if r.mirror.Scrub(t.Context()); !errors.Is(r.mirror.Inspect(), ErrChanged) {
			t.Errorf("change %d goes unnoticed while the node runs", i)
		}
		r.Stop(1)
		if err := r.TryStart(1); !errors.Is(err, ErrChanged) || !bytes.Equal(r.edit(c.name, bytes.Clone), changed) {
			t.Errorf("change %d: %v", i, err)
		}
	}
}

func TestCopyIsCheckedAndAtomic(t *testing.T) {
	from, to := halfSaved(t), halfSaved(t)
	state, size, err := from.mirror.Export()
	from.Must(err)
	defer state.Close()
	whole, _ := io.ReadAll(state)
	for _, bad := range [][]byte{whole[:9], whole[:size-1], append(bytes.Clone(whole[:size-1]), ^whole[size-1])} {
		if _, err := to.mirror.Import(bytes.NewReader(bad)); err == nil {
			t.Errorf("a bad copy of %d bytes was accepted", len(bad))
		}
	}
	_, err = to.mirror.Import(bytes.NewReader(whole))
	to.reopen(func() { // between the two renames
		to.Must(errors.Join(err, os.Rename(string(to.mirror.files), filepath.Join(to.Dir(1), replacedName))))
	})
	to.want("W1 C1 W2 C2", "")
	received, err := to.mirror.Import(bytes.NewReader(whole))
	to.Must(err)
	to.edit("notes.txt", bytes.Clone)
	if err := received.Install(); !errors.Is(err, ErrChanged) {
		t.Errorf("a copy has replaced a file of somebody else: %v", err)
	}
}

func FuzzPart(f *testing.F) {
	seed := round{out: func(change []byte) error { f.Add(change); return nil }}
	seed.record(format.Rows, 1, aionfiles.Record{}.Encode(), true)
	seed.finish()
	f.Fuzz(func(t *testing.T, change []byte) {
		var s state
		var written int64
		p, _ := parsePart(change)
		s.addPart(p, func(name string, _ int64, data []byte) error {
			if written += int64(len(data)); !filepath.IsLocal(name) {
				t.Errorf("writes to %s", name)
			}
			return nil
		})
		if s.bytes() != written {
			t.Errorf("%d bytes described, %d written", s.bytes(), written)
		}
	})
}

func TestSnapshotIsTried(t *testing.T) {
	r, scratch := newRig(t), filepath.Join(t.TempDir(), "scratch")
	r.shipping.QuietBytes = func(Summary) int64 { return 1 }
	r.write(r.rows, "W1 C1")
	r.ship()
	write := func() error {
		return os.WriteFile(filepath.Join(scratch, format.Snapshot), aionfiles.Snapshot(3), 0o600)
	}
	if err := r.mirror.Checkpoint(scratch, write, func(*Schema) error { return io.EOF }); !errors.Is(err, io.EOF) {
		t.Error(err)
	}
	r.want("W1 C1", "")
}
