package httpapi

import (
	"cmp"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/logonce"
)

// bodyTimeout limits the time to receive the body of a request.
const bodyTimeout = 15 * time.Second

// The headers of every answer, in canonical form.
var (
	protectionNames = [...]string{"Cache-Control", "X-Content-Type-Options", "X-Frame-Options", "Referrer-Policy",
		"Cross-Origin-Resource-Policy"}
	protectionValues = [len(protectionNames)]string{"no-store", "nosniff", "DENY", "no-referrer", "same-origin"}
)

// Auth protects the handlers of a node's API.
type Auth struct {
	access      *Access
	log         hclog.Logger
	rejections  *logonce.Limiter
	crossOrigin *http.CrossOriginProtection
}

// NewAuth returns an Auth for the tokens and sessions in access.
func NewAuth(access *Access, logger hclog.Logger) *Auth {
	if logger == nil {
		logger = hclog.NewNullLogger()
	}
	return &Auth{
		access: access, log: logger, rejections: logonce.New(time.Now), crossOrigin: http.NewCrossOriginProtection(),
	}
}

// Wrap returns next with these rules for its requests and answers. need returns the
// scope that a request needs.
//
//   - Answers are not cached, sniffed, framed or readable by other web sites.
//   - On a loopback connection, the Host header must name this machine. This stops
//     web sites that redirect their own name to 127.0.0.1 (DNS rebinding).
//   - On other connections, TLS and a token are required.
//   - Requests from pages of other web sites are rejected (Sec-Fetch-Site, Origin),
//     except links to the dashboard.
//   - Where a token is required, the request must have one with the needed scope, in
//     "Authorization: Bearer" or as a session.
//   - Where none is required, every local user passes. See ForOwners.
//   - The body must arrive within bodyTimeout.
func (a *Auth) Wrap(need func(*http.Request) Scope, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		values := protectionValues // one allocation for all, and next may change its copy
		for i, name := range protectionNames {
			h[name] = values[i : i+1 : i+1]
		}
		control := http.NewResponseController(w)
		if r.Body != nil && r.Body != http.NoBody {
			// Where this is not supported, the limits of the server apply.
			if control.SetReadDeadline(time.Now().Add(bodyTimeout)) == nil {
				r.Body = &timedBody{r.Body, control}
			}
		}
		granted, rejection := a.admit(r, need(r))
		if rejection != nil {
			writeError(w, rejection)
			return
		}
		next.ServeHTTP(w, withGrant(r, granted))
	})
}

// admit returns what r is granted, or the error to answer with.
func (a *Auth) admit(r *http.Request, need Scope) (grant, *api.Error) {
	forbidden := func(reason string) (grant, *api.Error) {
		return grant{}, api.Errorf(http.StatusForbidden, api.CodeForbidden, "%s", reason)
	}
	via := listenerOf(r)
	if via == loopbackListener && !namesLoopback(r.Host) {
		return forbidden("on loopback, the Host header must be localhost or 127.0.0.1")
	}
	required := a.access.Required()
	switch {
	case via != networkListener:
	case !required:
		return forbidden("without an API token, the node answers on loopback only: set an API token")
	case r.TLS == nil:
		return forbidden("the node answers on loopback only without TLS: use https://")
	}
	// Browsers hide the answer from other sites, but a request alone can keep a node busy.
	site := r.Header.Get("Sec-Fetch-Site")
	foreign := site == "cross-site" || site == "same-site" // the latter includes other ports of this host
	if a.crossOrigin.Check(r) != nil || foreign && r.URL.Path != "/" {
		return forbidden("pages of other web sites may only link to the dashboard")
	}
	who := a.access.identify(r)
	if !required {
		g := grant{scope: ScopeAdmin, proven: who.scope, invalid: who.given && who.scope == unscoped,
			by: cmp.Or(who.name, localUser), valid: who.valid}
		if via == otherListener {
			g.proven = ScopeAdmin
		}
		return g, nil
	}
	if who.given && !who.cookie && who.scope == unscoped {
		// Even if the request needs no token, the sender should know that this one is wrong.
		a.report(r, "request with an invalid token")
		return grant{}, api.Errorf(http.StatusUnauthorized, api.CodeUnauthorized, "invalid token")
	}
	granted := max(who.scope, ScopePublic)
	switch {
	case !granted.allows(need) && who.scope == unscoped:
		a.report(r, "request without a token")
		return grant{}, api.Errorf(http.StatusUnauthorized, api.CodeUnauthorized,
			"a token is required: send it as Authorization: Bearer TOKEN")
	case !granted.allows(need):
		return grant{}, api.Errorf(http.StatusForbidden, api.CodeReadOnly,
			"this token may only read: %s %s needs an admin token", r.Method, r.URL.Path)
	}
	return grant{scope: granted, proven: granted, by: who.name, valid: who.valid}, nil
}

// report logs a rejected request, at most once a minute for each source.
func (a *Auth) report(r *http.Request, what string) {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		host = r.RemoteAddr
	}
	if a.rejections.Allow(host) {
		a.log.Warn("rejected a "+what+"; more from this source are not logged for a minute",
			"from", host, "method", r.Method, "path", r.URL.Path)
	}
}

// listenerKind is the kind of listener that a request came through.
type listenerKind uint8

const (
	// otherListener is a Unix socket, or a server that is not net/http's. Whoever
	// serves it must control who can connect.
	otherListener listenerKind = iota
	loopbackListener
	networkListener
)

func listenerOf(r *http.Request) listenerKind {
	local, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	if !ok {
		return otherListener
	}
	if tcp, is := local.(*net.TCPAddr); is && tcp != nil && tcp.IP.IsLoopback() { // without formatting it
		return loopbackListener
	}
	addr, err := netip.ParseAddrPort(local.String())
	switch {
	case err != nil && strings.HasPrefix(local.Network(), "unix"):
		return otherListener
	case err == nil && addr.Addr().Unmap().IsLoopback():
		return loopbackListener
	}
	return networkListener
}

// namesLoopback reports whether a Host header can only mean this machine. A missing
// header is fine: browsers always send one.
func namesLoopback(host string) bool {
	if host == "" {
		return true
	}
	name := host
	if h, _, err := net.SplitHostPort(host); err == nil {
		name = h
	}
	name = strings.TrimSuffix(strings.ToLower(strings.Trim(name, "[]")), ".")
	if name == "localhost" || strings.HasSuffix(name, ".localhost") {
		return true
	}
	ip, err := netip.ParseAddr(name)
	return err == nil && ip.Unmap().IsLoopback()
}

// timedBody removes the read deadline of the connection at the end of the body.
// Otherwise it would also interrupt the handler while the client waits.
type timedBody struct {
	io.ReadCloser
	control *http.ResponseController
}

func (b *timedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF {
		_ = b.control.SetReadDeadline(time.Time{})
	}
	return n, err
}
