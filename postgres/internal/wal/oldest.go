package wal

import (
	"strconv"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Oldest returns where the first WAL file of a data directory begins, or protocol.MaxLSN if it finds none.
func Oldest(data string) protocol.LSN {
	oldest := protocol.MaxLSN
	w, err := Open(data)
	if err != nil {
		return oldest
	}
	names, _ := w.segments() // after an error there are none
	for _, name := range names {
		high, _ := strconv.ParseUint(name[8:16], 16, 32) // the name has only digits
		low, _ := strconv.ParseUint(name[16:], 16, 32)
		oldest = min(oldest, protocol.LSN(high<<32+low*w.SegmentSize))
	}
	return oldest
}
