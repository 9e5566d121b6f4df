package format

import (
	"encoding/binary"
	"hash/crc32"
)

// EmptySnapshot returns a snapshot without tables, after which a server replays the records that follow an LSN.
func EmptySnapshot(lsn uint64) []byte {
	b := make([]byte, snapshotHeader)
	binary.LittleEndian.PutUint64(b[copy(b, snapshotMagic):], lsn)
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// InSnapshot reports whether a mirror knows what a record of this kind means in a snapshot.
func (k Kind) InSnapshot() bool {
	return k == CreateTable || k == Insert || k == CreateIndex || k.isAdjacency()
}
