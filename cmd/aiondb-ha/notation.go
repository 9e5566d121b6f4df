package main

import (
	"fmt"
	"strings"

	"github.com/aiondb/aiondb-ha/protocol"
)

// notation shows positions as the users of a database know them. Its value is the database in a node's status.
type notation string

func (n notation) postgres() bool { return strings.HasPrefix(string(n), "PostgreSQL") }

func (n notation) lsn(lsn protocol.LSN) string {
	if n.postgres() {
		return fmt.Sprintf("%X/%X", uint64(lsn)>>32, uint64(lsn)&(1<<32-1))
	}
	return count(lsn)
}

// lag shows a distance between two positions. PostgreSQL counts bytes, and its units are powers of 1024.
func (n notation) lag(lag uint64) string {
	if !n.postgres() {
		return count(lag)
	}
	units := []string{"B", "kB", "MB", "GB", "TB"}
	for ; lag >= 10<<10 && len(units) > 1; units = units[1:] {
		lag >>= 10
	}
	return count(lag) + units[0]
}
