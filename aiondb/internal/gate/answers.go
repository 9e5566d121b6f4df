package gate

import "encoding/binary"

// headerBytes is the size of the type and the length of a message.
const headerBytes = 5

// rollbackTag is the CommandComplete message of every kind of ROLLBACK.
const rollbackTag = "C\x00\x00\x00\x0dROLLBACK\x00"

// answers follows the messages of a server, however they are divided, and keeps only their first bytes.
type answers struct {
	// idle means that the stream ends with a ReadyForQuery outside a transaction.
	idle bool

	head       [len(rollbackTag)]byte
	seen       int64 // bytes of the present message
	rolledBack bool  // by the last command
}

// size returns the size of the present message, as far as it is known.
func (a *answers) size() int64 {
	if a.seen < headerBytes {
		return headerBytes
	}
	return max(headerBytes, 1+int64(binary.BigEndian.Uint32(a.head[1:])))
}

// scan takes the next bytes. It returns the number of rollbacks that have left a transaction open.
func (a *answers) scan(b []byte) (partialRollbacks int64) {
	for len(b) > 0 {
		n := min(int64(len(b)), a.size()-a.seen)
		copy(a.head[min(a.seen, int64(len(a.head))):], b[:n])
		a.seen, a.idle, b = a.seen+n, false, b[n:]
		if a.seen < a.size() {
			continue
		}
		switch a.seen = 0; a.head[0] {
		case 'C':
			a.rolledBack = string(a.head[:]) == rollbackTag
		case 'Z':
			if a.rolledBack && a.head[headerBytes] == 'T' {
				partialRollbacks++
			}
			a.idle, a.rolledBack = a.head[headerBytes] == 'I', false
		}
	}
	return partialRollbacks
}
