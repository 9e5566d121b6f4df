package httpapi

import "sync"

// bulkLen is the size of stored data, in bytes, from which its JSON takes a noticeable time to encode.
const bulkLen = 16 << 10

// bulkTurn is held while such data is encoded. It belongs to the process, like the processors that it spares.
var bulkTurn sync.Mutex

// takeTurn makes the encoding of large answers take turns, and returns the function that ends the turn. Go shares
// the processors equally among goroutines, so a hundred such answers at once would delay Raft's heartbeats until the
// primary is deposed. The caller must not write to a client during its turn.
func takeTurn(size int) (end func()) {
	if size < bulkLen {
		return func() {}
	}
	bulkTurn.Lock()
	return bulkTurn.Unlock
}
