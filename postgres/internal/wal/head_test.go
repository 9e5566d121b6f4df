package wal

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

// The head of a file ends with the last record that is whole, undamaged, and in the history of the primary.
//
//test:long
func TestHeadIsWhatThePrimaryHas(t *testing.T) {
	heads := 0
	for seed := range uint64(60) {
		random, data := rand.New(rand.NewPCG(seed, 0)), t.TempDir()
		wal, ends := writeWAL(random)
		end := ends[random.IntN(len(ends))]
		fork := ends[min(max(slices.Index(ends, end)+random.IntN(7)-3, 0), len(ends)-1)]
		w, tracker := storeWAL(t, data, 1, wal[:min(end+8, len(wal))], testSegment), NewTracker(data)
		_, err := tracker.End()
		check(t, err)
		want := min(end, fork)
		from := want - want%testSegment
		theirs := protocol.Lineage{{Epoch: 1, End: protocol.LSN(fork)}, {Epoch: 3, End: protocol.MaxLSN}}
		// A record's length lies at its start, and not in the header of a page.
		if i := slices.Index(ends, want) - 3; seed%2 == 0 && i >= 0 && ends[i] > from && ends[i]%PageSize != 0 {
			damaged := slices.Clone(wal[:end])
			damaged[ends[i]] ^= 1
			storeWAL(t, data, 1, damaged, testSegment)
			want = ends[i]
		}
		for _, timeline := range []protocol.Epoch{1, 3} {
			file, until := tracker.Head(theirs, timeline, protocol.LSN(from))
			if file == nil && want <= from+PageSize {
				continue
			}
			got, err := io.ReadAll(io.LimitReader(file, int64(want-from)))
			check(t, err)
			check(t, file.Close())
			stored, err := os.ReadFile(w.File(1, protocol.LSN(from)))
			if check(t, err); int(until) != want || !bytes.Equal(got, stored[:want-from]) {
				t.Fatalf("seed %d: the head of timeline %d ends at %d, want %d, or it differs", seed, timeline, until, want)
			}
			heads++
		}
		for what, c := range map[string]struct {
			theirs protocol.Lineage
			from   int
		}{
			"an earlier file":   {theirs, from - testSegment},
			"a later file":      {theirs, from + testSegment},
			"no file":           {theirs, from + PageSize},
			"another timeline":  {theirs[:1], from},
			"a foreign history": {protocol.Lineage{{Epoch: 2, End: protocol.LSN(fork)}, theirs[1]}, from},
		} {
			if file, until := tracker.Head(c.theirs, 3, protocol.LSN(c.from)); file != nil {
				t.Fatalf("seed %d: %s has a head up to %d", seed, what, until)
			}
		}
	}
	if heads < 50 {
		t.Errorf("only %d heads were compared", heads)
	}
}

func TestFileWithADamagedPageHeaderHasNoHead(t *testing.T) {
	wal, ends := writeWAL(rand.New(rand.NewPCG(1, 0)))
	end := ends[slices.IndexFunc(ends, func(end int) bool { return end > 2*testSegment && end%testSegment > 2*PageSize })]
	from, theirs := end-end%testSegment, protocol.Lineage{{Epoch: 1, End: protocol.MaxLSN}}
	for _, at := range []int{-1, 0, pageFlagsAt, pageTimelineAt, systemAt, segmentSizeAt, pageSizeAt, PageSize + 1,
		PageSize + pageFlagsAt + 1, PageSize + pageTimelineAt} {
		data := t.TempDir()
		name, tracker := storeWAL(t, data, 1, wal[:end], testSegment).File(1, protocol.LSN(from)), NewTracker(data)
		file, err := os.ReadFile(name)
		if check(t, err); at >= 0 {
			file[at] ^= 2
		}
		check(t, os.WriteFile(name, file, 0o600))
		head, _ := tracker.Head(theirs, 1, protocol.LSN(from))
		if head.Close(); (head == nil) != (at >= 0) {
			t.Errorf("after damage at %d there is a head: %t", at, head != nil)
		}
	}
}

// What follows a switch to the next file is no record, so nobody knows whether it has arrived.
func TestFileThatEndsWithASwitchHasNoHead(t *testing.T) {
	wal, ends := writeWAL(rand.New(rand.NewPCG(1, 0)))
	i := slices.IndexFunc(ends, func(end int) bool {
		left := testSegment - end%testSegment
		return left < PageSize && left > 2*recordHeader
	})
	record := make([]byte, recordHeader)
	binary.NativeEndian.PutUint32(record, recordHeader)
	binary.NativeEndian.PutUint64(record[recordPreviousAt:], uint64(ends[i-1]))
	record[recordInfoAt] = switchInfo
	binary.NativeEndian.PutUint32(record[recordCheckAt:], crc32.Checksum(record[:recordCheckAt], castagnoli))
	data, from := t.TempDir(), protocol.LSN(ends[i]-ends[i]%testSegment)
	storeWAL(t, data, 1, append(wal[:ends[i]], record...), testSegment)
	tracker := NewTracker(data)
	if end, err := tracker.End(); err != nil || end.LSN != from+testSegment {
		t.Fatalf("the WAL ends at %v, %v", end.Position, err)
	}
	if file, until := tracker.Head(protocol.Lineage{{Epoch: 1, End: protocol.MaxLSN}}, 1, from); file != nil {
		t.Errorf("it has a head up to %d", until)
	}
}

func TestLackingHistories(t *testing.T) {
	data := t.TempDir()
	w := storeWAL(t, data, 1, nil, 0)
	check(t, os.WriteFile(w.HistoryFile(4), nil, 0o600))
	for last, want := range map[protocol.Epoch][]protocol.Epoch{3: {3, 2}, 4: nil, 6: {6, 5}, 9: {9, 8, 7}} {
		if got := LackingHistories(data, last, 3); !slices.Equal(got, want) {
			t.Errorf("up to timeline %d: %v, want %v", last, got, want)
		}
	}
}
