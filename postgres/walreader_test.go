package postgres

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

const testSegment = 4 * pageSize

// writeWAL returns a WAL from position 0 on, with random records after its first segment, and their ends.
func writeWAL(random *rand.Rand) (wal []byte, ends []int) {
	order := binary.NativeEndian
	wal = make([]byte, testSegment)
	for previous := 0; len(wal) < 5*testSegment; {
		record := make([]byte, recordHeader+random.IntN([]int{40, 2000, 2000, 5 * pageSize}[random.IntN(4)]))
		for i := recordHeader; i < len(record); i++ {
			record[i] = byte(1 + random.IntN(255))
		}
		order.PutUint32(record, uint32(len(record)))
		order.PutUint64(record[8:], uint64(previous))
		order.PutUint32(record[20:], crc32.Checksum(slices.Concat(record[24:], record[:20]), castagnoli))
		for i, b := range record {
			if len(wal)%pageSize == 0 {
				header := make([]byte, 24)
				order.PutUint64(header[8:], uint64(len(wal)))
				if i > 0 {
					order.PutUint16(header[2:], 1)
					order.PutUint32(header[16:], uint32(len(record)-i))
				}
				if len(wal)%testSegment == 0 {
					header = order.AppendUint32(order.AppendUint32(order.AppendUint64(header, 1), testSegment), pageSize)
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

// storeWAL writes the segments from the one with the position from on, and a pg_control.
func storeWAL(t testing.TB, data string, timeline protocol.Epoch, wal []byte, from int) walDir {
	w := walDir{path: filepath.Join(data, "pg_wal"), segmentSize: testSegment}
	check(t, errors.Join(os.MkdirAll(w.path, 0o700), os.MkdirAll(filepath.Dir(controlPath(data)), 0o700)))
	control := binary.NativeEndian.AppendUint64(make([]byte, 32), testSegment+40)
	control[0] = 1 // the system identifier
	check(t, os.WriteFile(controlPath(data), control, 0o600))
	for at := from - from%testSegment; at < len(wal); at += testSegment {
		file := make([]byte, testSegment)
		copy(file, wal[at:])
		check(t, os.WriteFile(w.file(timeline, protocol.LSN(at)), file, 0o600))
	}
	return w
}

// The WAL may be cut anywhere, also while the last segment is received again for a new timeline.
func TestWALEndsWithLastWholeRecord(t *testing.T) {
	for seed := range uint64(150) {
		random, data := rand.New(rand.NewPCG(seed, 0)), t.TempDir()
		wal, ends := writeWAL(random)
		cutAfter := func(least int) (cut, end int) {
			cut = (least + random.IntN(len(wal)-least+1)) &^ 7
			i, _ := slices.BinarySearch(ends, cut+1)
			return cut, ends[max(i-1, 0)]
		}
		tracker := &walTracker{data: data}
		expect := func(what string, timeline protocol.Epoch, lsn int) func(walEnd, error) {
			return func(got walEnd, err error) {
				if want := (protocol.Position{Timeline: timeline, LSN: protocol.LSN(lsn)}); err != nil || got.Position != want {
					t.Fatalf("seed %d, %s: %v, %v; want %v", seed, what, got.Position, err, want)
				}
			}
		}
		cut, fork := cutAfter(ends[0])
		w := storeWAL(t, data, 1, wal[:cut], testSegment)
		expect("a cut", 1, fork)(tracker.end())

		check(t, os.WriteFile(w.historyFile(3), []byte("1\t"+formatLSN(protocol.LSN(fork))+"\n"), 0o600))
		storeWAL(t, data, 3, wal[:fork-8-random.IntN(fork%testSegment+1)], fork)
		tracker.reset()
		expect("a part of the next timeline's file", 1, fork)(tracker.end())
		if check(t, w.dropPartialSegments(tracker.last)); exists(w.file(3, protocol.LSN(fork-1))) {
			t.Fatalf("seed %d: PostgreSQL would read the incomplete file", seed)
		}

		storeWAL(t, data, 3, wal, fork)
		if flushed, end := cutAfter(fork); end > fork {
			expect("what is flushed", 3, end)(tracker.flushed(3, protocol.LSN(flushed)))
			expect("the next timeline", 3, len(wal))(tracker.end())
		}
	}
}

// The reader agrees with PostgreSQL about real WAL: long records, a switch, and a record that a crash has cut.
func TestWALReaderAgreesWithServer(t *testing.T) {
	c := emptyCluster(t)
	c.nodes = append(c.nodes, c.open(1, nil))
	c.promote(2, 1)
	db := c.nodes[0]
	c.must(1, "CHECKPOINT") // that of the promotion could end in the file that is removed below
	const flushed = "SELECT pg_current_wal_flush_lsn()"
	message := func(size int) string { return fmt.Sprintf("pg_logical_emit_message(true, '', repeat('x', %d))", size) }
	for _, call := range []string{message(1), message(9000), "pg_switch_wal()", message(5 << 20)} {
		c.must(1, "SET synchronous_commit = local; SELECT "+call)
		c.until("the same end after "+call, func() error { // the server may write in between
			end, err := End(t.Context(), db.server.cfg.Dir)
			if want := lsnOrZero(c.must(1, flushed)[0][0]); err == nil && (end.LSN != want || c.position(1) != end) {
				err = fmt.Errorf("%v instead of %d", end, want)
			}
			return err
		})
	}
	last := c.position(1)
	c.kill(1)
	check(t, errors.Join(db.server.stopLeftover(), os.Remove(db.store.wal.dir.file(2, last.LSN))))
	cut, err := db.store.wal.search(last.LSN-4<<20, protocol.MaxLSN)
	check(t, errors.Join(err, removeFile(db.server.dataPath(standbyFile))))
	check(t, db.server.alone(c.within(), db.server.path(dataDir), ""))
	r := newWALReader(db.store.wal.dir, cut.lineage, protocol.MaxLSN)
	defer r.close(false)
	if control, _ := readControlHead(db.server.path(dataDir)); r.last(cut.start+1).start != control.checkpoint {
		t.Errorf("the reader does not get from %v to the checkpoint at %d", cut, control.checkpoint)
	}
}

// Whatever is written over a WAL, the records before it are found, and the end is that of a record.
func FuzzWALReader(f *testing.F) {
	wal, ends := writeWAL(rand.New(rand.NewPCG(1, 0)))
	f.Add(uint32(0), []byte{0xff, 0xff, 0xff, 0xff})
	f.Add(uint32(pageSize-ends[0]%pageSize), []byte{0, 0, 9, 0})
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
