package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/protocol"
)

func newWALDir(t *testing.T, files map[string]string) Dir {
	t.Helper()
	w := Dir{Path: t.TempDir(), SegmentSize: 1 << 20}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(w.Path, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return w
}

func (w Dir) names(t *testing.T) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(w.Path)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// Unused epochs fill the gap before a promotion, and are removed before a start as a replica if
// no promotion followed.
func TestUnusedEpochs(t *testing.T) {
	const history = "1\t0/1000\tno recovery target specified\n"
	w := newWALDir(t, map[string]string{"00000003.history": history})
	if unused, err := w.Reserve(1, 6); err != nil || len(unused) == 0 {
		t.Fatal(err)
	}
	want := []string{"00000002.history", "00000003.history", "00000004.history", "00000005.history"}
	if names := w.names(t); !slices.Equal(names, want) {
		t.Errorf("files %q, want %q", names, want)
	}
	if text, err := os.ReadFile(w.HistoryFile(3)); err != nil || string(text) != history {
		t.Errorf("the history of a real timeline is now %q, %v", text, err)
	}
	if err := w.DropReserved(); err != nil {
		t.Fatal(err)
	}
	if names := w.names(t); !slices.Equal(names, want[:2]) {
		t.Errorf("files %q after the promotion was given up, want %q", names, want[:2])
	}
	for _, bad := range []protocol.Epoch{5, 6, 6 + maxUnusedEpochs + 1, maxTimeline + 1} {
		if _, err := w.Reserve(6, bad); err == nil {
			t.Errorf("epoch %d after timeline 6 is accepted", bad)
		}
	}
}

func TestLineage(t *testing.T) {
	w := newWALDir(t, map[string]string{
		"00000007.history": "1\t0/1000\tno recovery target specified\n\n3\t0/1000\tx\n4\t1/2000\tx\n",
		"00000009.history": UnusedEpoch,
		"0000000A.history": "broken",

		"000000010000000000000000": "", "000000070000000000000000": "", "000000070000000100000000": "",
	})
	want := protocol.Lineage{{Epoch: 1, End: 0x1000}, {Epoch: 4, End: 1<<32 + 0x2000}, {Epoch: 7, End: protocol.MaxLSN}}
	if l, err := w.Lineage(7); err != nil || !slices.Equal(l, want) {
		t.Errorf("%v, %v; want %v", l, err, want)
	}
	if _, err := w.Lineage(10); err == nil {
		t.Error("a broken history file is accepted")
	}
	if after, err := w.TimelinesAfter(1); err != nil || !slices.Equal(after, []protocol.Epoch{7, 10}) {
		t.Errorf("timelines after 1: %v, %v", after, err)
	}
}

func TestRestoreCutsTheHistoryAtItsTarget(t *testing.T) {
	const latest = "1\t0/1000\tx\n3\t0/2000\tx\n4\t0/3000\tx\n"
	for later, want := range map[string]protocol.Lineage{
		"5\t0/2800\tbefore":              {{Epoch: 1, End: 0x1000}, {Epoch: 3, End: 0x2000}, {Epoch: 4, End: 0x2800}},
		"5\t0/2000\tbefore":              {{Epoch: 1, End: 0x1000}, {Epoch: 3, End: 0x2000}},
		"5\t0/800\tbefore":               {{Epoch: 1, End: 0x800}},
		"5\t0/800\tbefore\n6\t0/1800\tx": {{Epoch: 1, End: 0x800}, {Epoch: 6, End: 0x1800}},
	} {
		if l, err := parseHistory(latest + later); err != nil || !slices.Equal(l, want) {
			t.Errorf("%q: %v, %v; want %v", later, l, err, want)
		}
	}
}

// A replica writes the files for the epochs that a recovery has skipped, and never that of a timeline.
func TestReserveUnused(t *testing.T) {
	lineage := protocol.Lineage{{Epoch: 3, End: 100}, {Epoch: 5, End: 200}, {Epoch: 105, End: protocol.MaxLSN}}
	for current, want := range map[protocol.Epoch]int{0: 0, 3: 99, 5: 99, 105: 0} {
		w := Dir{Path: t.TempDir()}
		if unused, err := w.ReserveUnused(current, lineage, false); err != nil || len(unused) != want {
			t.Fatal(len(unused), err)
		}
		written, _ := os.ReadDir(w.Path)
		_, missing := os.Stat(w.HistoryFile(105))
		if len(written) != want || missing == nil || want > 0 && written[0].Name() != "00000006.history" {
			t.Errorf("on timeline %d: %d files, want %d from timeline 6 on", current, len(written), want)
		}
	}
}

func TestNameTimeline(t *testing.T) {
	const timelineAt, checksumAt = 48, 288
	control := func(timeline uint32) []byte {
		file := bytes.Repeat([]byte{7}, checksumAt)
		binary.NativeEndian.PutUint32(file[timelineAt:], timeline)
		file = binary.NativeEndian.AppendUint32(file, crc32.Checksum(file, crc32.MakeTable(crc32.Castagnoli)))
		return append(file, make([]byte, PageSize-len(file))...)
	}
	data := t.TempDir()
	has := func(want []byte) bool { got, _ := os.ReadFile(ControlPath(data)); return bytes.Equal(got, want) }
	if err := errors.Join(os.Mkdir(filepath.Dir(ControlPath(data)), 0o700),
		os.WriteFile(ControlPath(data), control(3), 0o600)); err != nil {
		t.Fatal(err)
	}
	for timeline, want := range map[protocol.Epoch]uint32{2: 3, 3: 3, 1005: 1005} {
		undo, err := NameTimeline(data, timeline, files.Account{})
		if err != nil || !has(control(want)) || undo() != nil || !has(control(3)) {
			t.Errorf("timeline %d: want %d, and the original afterwards: %v", timeline, want, err)
		}
	}
	if err := os.WriteFile(ControlPath(data), control(3)[1:], 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := NameTimeline(data, 5, files.Account{}); err == nil {
		t.Error("a damaged file has got a valid checksum")
	}
}
