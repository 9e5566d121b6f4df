package replog

import (
	"fmt"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

// BenchmarkPut measures a write that a quorum of three nodes flushes: with one client, and
// with many that share flushes.
func BenchmarkPut(b *testing.B) {
	value := []byte(strings.Repeat("v", 100))
	for _, clients := range []int{1, 64} {
		b.Run(fmt.Sprintf("clients=%d", clients), func(b *testing.B) {
			g := cluster(b, 3)
			g.put(1, "first", "one")
			b.SetParallelism(clients)
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					if _, err := g.dbs[1].Put(b.Context(), "k", value); err != nil {
						b.Fatal(err)
					}
				}
			})
		})
	}
}

// BenchmarkOpen opens a log of 100,000 records.
func BenchmarkOpen(b *testing.B) {
	g := newGroup(b, 1)
	g.start(1)
	var records []Record
	value := strings.Repeat("v", 100)
	for i, r := range logOf(1, make100k()...) {
		if !r.isBegin() {
			r = putRecord(r.epoch, r.lsn, "k", value)
		}
		if records = append(records, r); i%1000 == 999 {
			g.must(g.dbs[1].wal.append(records))
			records = records[:0]
		}
	}
	size := g.dbs[1].wal.bytes()
	g.stop(1)
	b.SetBytes(size)
	for b.Loop() {
		g.start(1)
		g.stop(1)
	}
}

func make100k() []protocol.Epoch {
	epochs := make([]protocol.Epoch, 100_000)
	for i := range epochs {
		epochs[i] = protocol.Epoch(1 + i/25_000)
	}
	return epochs
}
