package gate

import (
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgproto3"
)

// Traffic counts what clients do. The gates of all epochs of a node share one.
type Traffic struct {
	Connections, Active, Queries        atomic.Int64
	Logins, FailedLogins, RefusedLogins atomic.Int64
}

// count counts a request if it ends a statement or a script of a client.
func (t *Traffic) count(r *request) {
	if r.executes() && !r.hidden && !r.held && !r.continued {
		t.Queries.Add(1)
	}
}

// noteLoginError counts an error of the server during a login if it is about the role or its password.
func (t *Traffic) noteLoginError(message []byte) {
	var refusal pgproto3.ErrorResponse
	if refusal.Decode(message[headerBytes:]) == nil && strings.HasPrefix(refusal.Code, "28") {
		t.RefusedLogins.Add(1)
	}
}
