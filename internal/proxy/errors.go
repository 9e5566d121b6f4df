package proxy

import (
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgproto3"
)

// SQLSTATEs.
const (
	codeCannotConnect = "08001"
	codeInDoubt       = "08007"
	codeProtocol      = "08P01"
	codeUnsupported   = "0A000"
	codeReadOnly      = "25006"
	codeRefused       = "28000"
	codeConflict      = "40001"
	codeTooMany       = "53300"
	codeLimit         = "54000"
	codeLocked        = "55P03"
	codeCanceled      = "57014"
	codeShutdown      = "57P01"
	codeCrash         = "57P02"
	codeNotNow        = "57P03"
)

// errorPrefix tells the proxy's errors from those of a server.
const errorPrefix = "aiondb-ha proxy: "

// sqlError is an error with an SQLSTATE, from a server or for a client.
type sqlError struct {
	code, message, detail, hint string
	routine                     string // the function of the server that has raised it
	fatal                       bool
}

func (e *sqlError) Error() string { return e.message }

// hasCode reports whether an error has this SQLSTATE.
func hasCode(err error, code string) bool {
	var e *sqlError
	return errors.As(err, &e) && e.code == code
}

// failure returns an error of the proxy that ends a session.
func failure(code, format string, args ...any) *sqlError {
	return &sqlError{code: code, message: errorPrefix + fmt.Sprintf(format, args...), fatal: true}
}

// encode returns the error as the last message of a session.
func (e *sqlError) encode() []byte {
	return encode(nil, &pgproto3.ErrorResponse{Severity: "FATAL", SeverityUnlocalized: "FATAL", Code: e.code,
		Message: e.message, Detail: e.detail, Hint: e.hint})
}

// announcesEnd reports whether a server says with this report that it shuts down or crashes, or that an operator ends
// the session.
func (e *sqlError) announcesEnd() bool { return e.code == codeShutdown || e.code == codeCrash }

// transient reports whether one of the proxy's own statements may succeed if it is tried again.
func (e *sqlError) transient() bool {
	if e.code == codeReadOnly { // the guard's refusal passes, but not that of the proxy's read-only transaction
		return e.routine != "PreventCommandIfReadOnly"
	}
	return e.code == codeCanceled || e.code == codeLocked || e.code == codeConflict
}
