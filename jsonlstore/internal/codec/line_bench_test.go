package codec

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/testkit"
)

// BenchmarkAppendLine encodes lines.
func BenchmarkAppendLine(b *testing.B) {
	testkit.BenchLines(b, func(b *testing.B, l *raft.Log) {
		var buf []byte
		for b.Loop() {
			buf = AppendLine(buf[:0], l, 0, 0)
		}
	})
}

// BenchmarkReadLine decodes lines.
func BenchmarkReadLine(b *testing.B) {
	testkit.BenchLines(b, func(b *testing.B, l *raft.Log) {
		line := AppendLine(nil, l, 0, 0)
		var got raft.Log
		for b.Loop() {
			if err := readLine(line, l.Index, &got); err != nil {
				b.Fatal(err)
			}
		}
	})
}

func readLine(line []byte, index uint64, log *raft.Log) error {
	return Rules{}.Entry(line, index, log)
}
