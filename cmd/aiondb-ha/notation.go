package main

import (
	"cmp"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/position"
	"github.com/aiondb/aiondb-ha/protocol"
)

// notation shows positions as the users of a database know them. Its value is a database or an engine.
type notation string

// notationOf returns the notation of a node's cluster. A witness has no database, and knows only the engine.
func notationOf(s api.Status) notation { return notation(cmp.Or(s.Database, s.Engine)) }

func (n notation) postgres() bool { return position.IsPostgres(string(n)) }

func (n notation) position(p *protocol.Position) string {
	if n.postgres() {
		return position.ForPostgres(describePosition(p))
	}
	return describePosition(p)
}

// describePosition shows a position of any engine but PostgreSQL.
func describePosition(p *protocol.Position) string {
	if p == nil {
		return "an unknown position: ask the database"
	}
	return position.Text(*p)
}

func (n notation) lsn(lsn protocol.LSN) string {
	if n.postgres() {
		return position.PostgresLSN(lsn)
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
