package httpapi

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"syscall"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/httpapi/peer"
)

// class says who may use a route without a token, on a node that requires none. The owners of a node are root and the
// user that it runs as.
type class uint8

const (
	// unclassified counts as owners, and fails the tests.
	unclassified class = iota
	// anyUser is for a route that can neither run a program, nor change who gets in, nor lose or reveal the data of
	// the database.
	anyUser
	// anyUserButDatabase is like anyUser, but only owners reach the settings under api.DatabaseSettings. Those name
	// programs and the rules for logins, and may contain passwords. A handler that returns several settings must ask
	// hidesDatabase.
	anyUserButDatabase
	// owners is for all other routes.
	owners
)

// checkClass returns the refusal if the class of the route excludes the caller.
func (e *endpoint) checkClass(r *request) error {
	if e.local == anyUser || e.local == anyUserButDatabase && !ofDatabase(r.name) {
		return nil
	}
	return requireOwner(r.Request, e.need)
}

// ofDatabase reports whether a name, or all names with a prefix, belong to the settings of the database.
func ofDatabase(name string) bool { return strings.HasPrefix(name, api.DatabaseSettings) }

// hidesDatabase reports whether the settings of the database must be left out of an answer about the names with a
// prefix. If the prefix asks only for those, it returns the refusal.
func hidesDatabase(r *request, prefix string) (bool, error) {
	if !ofDatabase(prefix) && !strings.HasPrefix(api.DatabaseSettings, prefix) {
		return false, nil
	}
	refusal := requireOwner(r.Request, ScopeRead)
	if ofDatabase(prefix) {
		return false, refusal
	}
	return refusal != nil, nil
}

// ForOwners returns next for the owners of the node and for callers with a token. It must be behind Auth.Wrap.
func ForOwners(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := requireOwner(r, ScopeByMethod(r)); err != nil {
			writeError(w, classify(err))
			return
		}
		next.ServeHTTP(w, r)
	})
}

// requireOwner returns the refusal unless r has a token with the scope need, or comes from an owner of the node.
func requireOwner(r *http.Request, need Scope) error {
	g := grantOf(r)
	if g.proven.allows(need) {
		return nil
	}
	doubt := CheckOwner(r)
	if doubt == nil {
		return nil
	}
	who, flag := "root (sudo)", "--api"
	if uid := os.Geteuid(); uid > 0 {
		who += fmt.Sprintf(", the node's user (uid %d)", uid)
	}
	if who += " or "; errors.Is(doubt, errors.ErrUnsupported) { // sudo would not help
		who = ""
	}
	if need == ScopeRead {
		flag = "--api-read"
	}
	if g.invalid {
		doubt = fmt.Errorf("its token is invalid and %w", doubt)
	}
	// The command line replaces what follows the first colon by its own advice.
	return api.Errorf(http.StatusUnauthorized, api.CodeUnauthorized,
		"this request needs %sthe token from `aiondb-ha token %s`, but %v: "+
			"send the token as Authorization: Bearer TOKEN", who, flag, doubt)
}

// proxyHeaders are the headers by which a proxy says that it speaks for someone else.
var proxyHeaders = [...]string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto",
	"X-Real-Ip", "True-Client-Ip"}

// CheckOwner returns an error unless the kernel confirms that root or the user of this process has sent r. The error
// matches errors.ErrUnsupported on a system that cannot tell.
func CheckOwner(r *http.Request) error {
	for _, name := range proxyHeaders {
		if _, has := r.Header[name]; has {
			return fmt.Errorf("it comes through a proxy (header %s)", name)
		}
	}
	uid, err := userOf(r)
	if err != nil {
		return fmt.Errorf("its user is unknown (%w)", err)
	}
	if uid != 0 && uid != os.Geteuid() {
		return fmt.Errorf("it comes from uid %d", uid)
	}
	return nil
}

// userOf returns the owner of the socket that has sent r.
func userOf(r *http.Request) (int, error) {
	server, badServer := netip.ParseAddrPort(fmt.Sprint(r.Context().Value(http.LocalAddrContextKey)))
	client, badClient := netip.ParseAddrPort(r.RemoteAddr)
	if badServer != nil || badClient != nil {
		return 0, errors.New("the connection has no TCP addresses")
	}
	accepted, _ := r.Context().Value(socketKey{}).(syscall.Conn)
	return peer.User(client, server, accepted)
}

type socketKey struct{}

// withSocket adds the socket beneath a connection to the context of its requests.
func withSocket(ctx context.Context, conn net.Conn) context.Context {
	if secure, is := conn.(*tls.Conn); is {
		conn = secure.NetConn()
	}
	if limited, is := conn.(*limitedConn); is {
		conn = limited.Conn
	}
	return context.WithValue(ctx, socketKey{}, conn)
}
