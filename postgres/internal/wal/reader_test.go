package wal

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/protocol"
)

const testSegment = 4 * PageSize

// writeWAL returns a WAL from position 0 on, with random records after its first segment, and their ends.
func writeWAL(random *rand.Rand) (wal []byte, ends []int) {
	order := binary.NativeEndian
	wal = make([]byte, testSegment)
	for previous := 0; len(wal) < 5*testSegment; {
		record := make([]byte, recordHeader+random.IntN([]int{40, 2000, 2000, 5 * PageSize}[random.IntN(4)]))
		for i := recordHeader; i < len(record); i++ {
			record[i] = byte(1 + random.IntN(255))
		}
		order.PutUint32(record, uint32(len(record)))
		order.PutUint64(record[8:], uint64(previous))
		order.PutUint32(record[20:], crc32.Checksum(slices.Concat(record[24:], record[:20]), castagnoli))
		for i, b := range record {
			if len(wal)%PageSize == 0 {
				header := make([]byte, 24)
				order.PutUint64(header[8:], uint64(len(wal)))
				if i > 0 {
					order.PutUint16(header[2:], 1)
					order.PutUint32(header[16:], uint32(len(record)-i))
				}
				if len(wal)%testSegment == 0 {
					order.PutUint16(header[2:], order.Uint16(header[2:])|2)
					header = order.AppendUint32(order.AppendUint32(order.AppendUint64(header, 1), testSegment), PageSize)
				}
				wal = append(wal, header...)
			}
			if i == 0 {
				previous = len(wal)
			}
			wal = append(wal, b)
		}
		wal = append(wal, make([]byte, -len(wal)&7)...)
		ends = append(ends, len(wal))
	}
	return wal, ends
}

// storeWAL writes the segments from the one with the position from on, and a pg_control. The pages that begin before
// that position are of timeline 1.
func storeWAL(t testing.TB, data string, timeline protocol.Epoch, wal []byte, from int) Dir {
	w := Dir{Path: filepath.Join(data, "pg_wal"), SegmentSize: testSegment}
	check(t, errors.Join(os.MkdirAll(w.Path, 0o700), os.MkdirAll(filepath.Dir(ControlPath(data)), 0o700)))
	control := binary.NativeEndian.AppendUint64(make([]byte, 32), testSegment+40)
	control[0] = 1 // the system identifier
	check(t, os.WriteFile(ControlPath(data), control, 0o600))
	for at := from - from%testSegment; at < len(wal); at += testSegment {
		file := make([]byte, testSegment)
		copy(file, wal[at:])
		for page := at; page < min(at+testSegment, len(wal)); page += PageSize {
			writer := timeline
			if page < from {
				writer = 1
			}
			binary.NativeEndian.PutUint32(file[page-at+pageTimelineAt:], uint32(writer))
		}
		check(t, os.WriteFile(w.File(timeline, protocol.LSN(at)), file, 0o600))
	}
	return w
}

// The WAL may be cut anywhere, also while the last segment is received again for a new timeline.
//
//test:long
func TestWALEndsWithLastWholeRecord(t *testing.T) {
	for seed := range uint64(150) {
		random, data := rand.New(rand.NewPCG(seed, 0)), t.TempDir()
		wal, ends := writeWAL(random)
		cutAfter := func(least int) (cut, end int) {
			cut = (least + random.IntN(len(wal)-least+1)) &^ 7
			i, _ := slices.BinarySearch(ends, cut+1)
			return cut, ends[max(i-1, 0)]
		}
		tracker := &Tracker{data: data}
		expect := func(what string, timeline protocol.Epoch, lsn int) func(End, error) {
			return func(got End, err error) {
				if want := (protocol.Position{Timeline: timeline, LSN: protocol.LSN(lsn)}); err != nil || got.Position != want {
					t.Fatalf("seed %d, %s: %v, %v; want %v", seed, what, got.Position, err, want)
				}
			}
		}
		cut, fork := cutAfter(ends[0])
		w := storeWAL(t, data, 1, wal[:cut], testSegment)
		expect("a cut", 1, fork)(tracker.End())

		check(t, os.WriteFile(w.HistoryFile(3), []byte("1\t"+FormatLSN(protocol.LSN(fork))+"\n"), 0o600))
		storeWAL(t, data, 3, wal[:fork-8-random.IntN(fork%testSegment+1)], fork)
		tracker.Reset()
		expect("a part of the next timeline's file", 1, fork)(tracker.End())
		if check(t, w.dropPartialSegments(tracker.last)); files.Exists(w.File(3, protocol.LSN(fork-1))) {
			t.Fatalf("seed %d: PostgreSQL would read the incomplete file", seed)
		}

		storeWAL(t, data, 3, wal, fork)
		if flushed, end := cutAfter(fork); end > fork {
			expect("what is flushed", 3, end)(tracker.Flushed(3, protocol.LSN(flushed)))
			expect("the next timeline", 3, len(wal))(tracker.End())
		}
	}
}

// At a fork, PostgreSQL renames the later files of the old timeline for reuse.
func TestRecycledFilesOfAnAbandonedTimelineAreNoWAL(t *testing.T) {
	for seed := range uint64(20) {
		data := t.TempDir()
		wal, ends := writeWAL(rand.New(rand.NewPCG(seed, 0)))
		fork, end := ends[0], ends[1]
		w := storeWAL(t, data, 1, wal, testSegment)
		for at := w.segmentStart(protocol.LSN(end-1)) + testSegment; int(at) < len(wal); at += testSegment {
			check(t, os.Rename(w.File(1, at), w.File(3, at)))
		}
		check(t, os.WriteFile(w.HistoryFile(3), []byte("1\t"+FormatLSN(protocol.LSN(fork))+"\n"), 0o600))
		storeWAL(t, data, 3, wal[:end], fork)
		if got, err := NewTracker(data).End(); err != nil || got.Timeline != 3 || int(got.LSN) != end {
			t.Errorf("seed %d: %v, %v; want 3/%d", seed, got.Position, err, end)
		}
	}
}

// A recovery leaves a thousand history files, and a failover asks for the end every few milliseconds.
func TestEndReadsOnlyTheHistoriesOfTimelinesWithFiles(t *testing.T) {
	data := t.TempDir()
	wal, ends := writeWAL(rand.New(rand.NewPCG(1, 0)))
	w, end := storeWAL(t, data, 1, wal[:ends[1]], testSegment), protocol.LSN(ends[1])
	check(t, os.Mkdir(w.HistoryFile(2), 0o700)) // nobody can read that
	check(t, os.WriteFile(w.File(3, end-1), nil, 0o600))
	if got, err := NewTracker(data).End(); err != nil || got.LSN != end {
		t.Errorf("with a file that PostgreSQL ignores: %v, %v; want %d", got.Position, err, end)
	}
	check(t, os.WriteFile(w.HistoryFile(3), []byte("1\t"+FormatLSN(end)+"\n"), 0o600))
	if _, err := NewTracker(data).End(); err == nil || !strings.Contains(err.Error(), "has only 0 of") {
		t.Errorf("with a short file of the next timeline: %v", err)
	}
}

// Whatever is written over a WAL, the records before it are found, and the end is that of a record.
func FuzzWALReader(f *testing.F) {
	wal, ends := writeWAL(rand.New(rand.NewPCG(1, 0)))
	f.Add(uint32(0), []byte{0xff, 0xff, 0xff, 0xff})
	f.Add(uint32(PageSize-ends[0]%PageSize), []byte{0, 0, 9, 0})
	f.Fuzz(func(t *testing.T, offset uint32, damage []byte) {
		at, damaged := ends[0]+int(offset)%(len(wal)-ends[0]), slices.Clone(wal)
		copy(damaged[at:], damage)
		r := newWALReader(storeWAL(t, t.TempDir(), 1, damaged, testSegment),
			protocol.Lineage{{Epoch: 1, End: protocol.MaxLSN}}, protocol.MaxLSN)
		defer r.close(false)
		intact, _ := slices.BinarySearch(ends, at+1)
		if end := r.last(testSegment + 41).end; !slices.Contains(ends[intact-1:], int(end)) {
			t.Errorf("after damage at %d the WAL ends at %d", at, end)
		}
	})
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestGapBehindATornRecord(t *testing.T) {
	for seed := range uint64(20) {
		const next = 3 * testSegment
		wal, ends := writeWAL(rand.New(rand.NewPCG(seed, 0))) //nolint:gosec // seeded
		i, whole := slices.BinarySearch(ends, next)
		if whole {
			continue
		}
		data, end := t.TempDir(), protocol.LSN(ends[i-1]) //nolint:gosec // small
		w, tracker := storeWAL(t, data, 1, wal[:next], testSegment), NewTracker(data)
		first := w.segmentStart(end)
		if tracker.Gap(1, next) || tracker.Gap(2, first) || !tracker.Gap(2, next) {
			t.Fatalf("seed %d: only timeline 2 at %d has a gap", seed, next)
		}
		check(t, os.WriteFile(w.HistoryFile(2), FormatHistory(protocol.Lineage{{Epoch: 1, End: end}}, false), 0o600))
		check(t, os.WriteFile(w.HistoryFile(3), FormatHistory(protocol.Lineage{{Epoch: 1, End: end + 8}}, false), 0o600))
		owner, err := files.OwnerOf(data)
		check(t, errors.Join(err, tracker.BeginTimelines(owner)))
		begun, err := os.ReadFile(w.File(2, end))
		check(t, err)
		old, err := os.ReadFile(w.File(1, end))
		check(t, err)
		if clear(old[end-first:]); !slices.Equal(begun, old) || files.Exists(w.File(3, end)) {
			t.Errorf("seed %d: timeline 2 lacks whole records or has the torn one, or timeline 3 has begun", seed)
		}
		if now, err := NewTracker(data).End(); err != nil || now.Position != (protocol.Position{Timeline: 1, LSN: end}) {
			t.Errorf("seed %d: the WAL ends at %v, and did at %d: %v", seed, now.Position, end, err)
		}
	}
}
