package httpapi

import (
	"context"
	"net/http"

	"github.com/aiondb/aiondb-ha/failover"
)

// Scope is what a request needs, and what a token grants. A larger scope includes
// the smaller ones.
type Scope uint8

// The scopes.
const (
	unscoped    Scope = iota // not set; a route without a scope needs ScopeAdmin
	ScopePublic              // without a token: probes and login
	ScopeRead                // all reads
	ScopeAdmin               // everything
)

// String returns the name of the scope in answers.
func (s Scope) String() string {
	switch s {
	case ScopeRead:
		return "read"
	case ScopeAdmin:
		return "admin"
	}
	return "none"
}

// allows reports whether a caller with scope s may do what needs the scope need.
func (s Scope) allows(need Scope) bool {
	if need == unscoped {
		need = ScopeAdmin
	}
	return s >= need
}

// ScopeByMethod returns ScopeRead for GET and HEAD, and ScopeAdmin otherwise.
func ScopeByMethod(r *http.Request) Scope {
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		return ScopeRead
	}
	return ScopeAdmin
}

// grant is what Auth has found out about the sender of a request.
type grant struct {
	scope Scope // what the sender may do, as far as the class of the route allows
	// proven is the part of scope that the sender has shown a token for. Beyond it, the class of the route decides.
	proven  Scope
	invalid bool   // the request has a credential that the node does not accept
	by      string // the sender, for the journal

	valid context.Context // ends when the token is revoked; nil without a token
}

type grantKey struct{}

func grantOf(r *http.Request) grant {
	g, _ := r.Context().Value(grantKey{}).(grant)
	return g
}

// caller returns the scope that Auth has granted to the request.
func caller(r *http.Request) Scope { return grantOf(r).scope }

func withGrant(r *http.Request, g grant) *http.Request {
	return r.WithContext(failover.By(context.WithValue(r.Context(), grantKey{}, g), g.by))
}
