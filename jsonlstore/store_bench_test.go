package jsonlstore

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/testkit"
)

// BenchmarkStoreLog appends entries to a store on disk, each with a sync.
func BenchmarkStoreLog(b *testing.B) {
	testkit.BenchLines(b, func(b *testing.B, l *raft.Log) {
		s := openOnDisk(b, b.TempDir())
		defer s.Close()
		for l.Index = 1; b.Loop(); l.Index++ {
			if err := s.StoreLog(l); err != nil {
				b.Fatal(err)
			}
		}
	})
}
