// Package position has the one form in which people read a position: "timeline 3, LSN 0/3000060".
//
// The parts that decide know no engine, and write the LSN in decimal. The HTTP API converts their sentences for
// PostgreSQL. Position.String is not for people, because "3/50331744" looks like an LSN of PostgreSQL.
package position

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/protocol"
)

// ErrLost is what a database says in place of a position if it has had data, and only a primary can bring that back.
var ErrLost = errors.New("this node has no usable data until it has been copied from a primary")

const beforeLSN = ", LSN "

// written matches a position in either notation.
var written = regexp.MustCompile(`timeline \d+` + beforeLSN + `[0-9A-F/]+`)

// Text returns a position with a decimal LSN.
func Text(p protocol.Position) string {
	return "timeline " + strconv.FormatUint(uint64(p.Timeline), 10) + beforeLSN + strconv.FormatUint(uint64(p.LSN), 10)
}

// In reports whether a text may have a position.
func In(text string) bool { return strings.Contains(text, beforeLSN) }

// IsPostgres reports whether the name of an engine or the description of a database is PostgreSQL's.
func IsPostgres(name string) bool { return name == "postgres" || strings.HasPrefix(name, "PostgreSQL") }

// PostgresLSN returns an LSN as PostgreSQL prints it.
func PostgresLSN(lsn protocol.LSN) string {
	return fmt.Sprintf("%X/%X", uint64(lsn)>>32, uint64(lsn)&(1<<32-1))
}

// ForPostgres converts the positions that Text has written into a text.
func ForPostgres(text string) string {
	return written.ReplaceAllStringFunc(text, func(found string) string {
		timeline, digits, _ := strings.Cut(found, beforeLSN)
		lsn, err := strconv.ParseUint(digits, 10, 64)
		if err != nil { // it is converted already
			return found
		}
		return timeline + beforeLSN + PostgresLSN(protocol.LSN(lsn))
	})
}
