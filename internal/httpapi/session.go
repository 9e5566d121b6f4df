package httpapi

import (
	"net/http"
	"time"

	"github.com/aiondb/aiondb-ha/api"
)

// pageRoutes declares the dashboard, whose page contains no data, and its sessions.
func (s *service) pageRoutes() []route {
	return []route{
		{pattern: "GET /", id: "dashboard", need: ScopePublic, local: anyUser, summary: "The dashboard",
			handler: writes("text/html", s.dashboard)},
		{pattern: "GET /v1/session", id: "session", need: ScopePublic, local: anyUser,
			summary: "What the caller may do",
			handler: writes(api.Session{}, s.sessionGet)},
		{pattern: "POST /v1/session", id: "logIn", need: ScopePublic, local: anyUser,
			summary: "Exchange a token for a session of the dashboard", example: `{"token": "TOKEN"}`,
			handler: writes(api.Session{}, s.sessionBegin).withBody(api.Login{})},
		{pattern: "DELETE /v1/session", id: "logOut", need: ScopePublic, local: anyUser, summary: "End that session",
			handler: writes(api.Session{}, s.sessionEnd)},
	}
}

func (s *service) dashboard(w http.ResponseWriter, r *request) error {
	s.page.ServeHTTP(w, r.Request)
	return nil
}

// sessionGet answers with the scope of the caller.
func (s *service) sessionGet(w http.ResponseWriter, r *request) error {
	return writeJSON(w, http.StatusOK, api.Session{Required: s.auth.access.Required(), Scope: caller(r.Request).String(),
		Restricted: caller(r.Request) == ScopeAdmin && requireOwner(r.Request, ScopeAdmin) != nil})
}

// sessionBegin exchanges a token for a session: a cookie, which scripts cannot read, and a
// value that the page sends in api.SessionHeader. The dashboard then need not store the token.
func (s *service) sessionBegin(w http.ResponseWriter, r *request) error {
	var body api.Login
	if r.decode(&body) != nil || body.Token == "" {
		// The error could contain parts of the body, which probably has a token in it.
		return badRequest(`want {"token": "..."}`)
	}
	c := s.auth.access.token(body.Token)
	if c == nil {
		s.auth.report(r.Request, "login with an invalid token")
		return api.Errorf(http.StatusUnauthorized, api.CodeUnauthorized, "invalid token")
	}
	cookie, page, expires := s.auth.access.newSession(c)
	setCookie(w, r, cookie, expires)
	return writeJSON(w, http.StatusOK,
		api.Session{Required: s.auth.access.Required(), Scope: c.scope.String(), Page: page})
}

// sessionEnd deletes the cookie in the browser.
func (s *service) sessionEnd(w http.ResponseWriter, r *request) error {
	setCookie(w, r, "", time.Unix(1, 0))
	return writeJSON(w, http.StatusOK, api.Session{Required: s.auth.access.Required(), Scope: ScopePublic.String()})
}

func setCookie(w http.ResponseWriter, r *request, value string, expires time.Time) {
	http.SetCookie(w, &http.Cookie{ //nolint:gosec // G124: without TLS, only loopback is served
		Name: cookieName(r.Request), Value: value, Path: "/", Expires: expires,
		Secure:   r.TLS != nil,
		HttpOnly: true, SameSite: http.SameSiteStrictMode,
	})
}
