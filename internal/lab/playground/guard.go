package playground

import (
	"crypto/rand"
	"crypto/subtle"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/httpapi"
	"github.com/aiondb/aiondb-ha/internal/httpapi/peer"
)

// newKey returns the secret by which the page recognizes the demo's user, who finds it in the link in the terminal.
// It is "" on a system that names the user of a connection.
func newKey() string {
	if peer.Supported {
		return ""
	}
	return rand.Text()
}

// URL returns the link to the page that is served at addr.
func (p *Playground) URL(addr string) string {
	if p.key == "" {
		return "http://" + addr + "/"
	}
	return "http://" + addr + "/?key=" + p.key
}

// guard passes on only the requests of a local browser, and actions only of the demo's user, whose rights they use.
func guard(key string, next http.Handler) http.Handler {
	// A page of another site must not kill nodes, not even under a name that leads to loopback.
	sameOrigin := http.NewCrossOriginProtection().Handler(http.MaxBytesHandler(next, maxBodyBytes))
	isKey := func(text string) bool { return key != "" && subtle.ConstantTimeCompare([]byte(text), []byte(key)) == 1 }
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host := url.URL{Host: r.Host}
		if !api.Loopback(host.Hostname()) {
			http.Error(w, "open the demo at 127.0.0.1 or localhost", http.StatusForbidden)
			return
		}
		name := "aiondb-ha-demo-" + host.Port() // all ports of a host share their cookies
		if isKey(r.URL.Query().Get("key")) {
			//nolint:gosec // G124: the page has no TLS, and is on loopback
			http.SetCookie(w, &http.Cookie{Name: name, Value: key, Path: "/", HttpOnly: true,
				SameSite: http.SameSiteStrictMode})
		}
		if cookie, err := r.Cookie(name); r.Method == http.MethodPost && (err != nil || !isKey(cookie.Value)) {
			if err := httpapi.CheckOwner(r); err != nil {
				w.Header().Set("Content-Type", "application/json")
				w.WriteHeader(http.StatusForbidden)
				_ = json.NewEncoder(w).Encode(api.Error{Code: api.CodeForbidden, Message: fmt.Sprintf(
					"this request needs the user of the demo, but %v: use the link or the keys in the demo's terminal", err)})
				return
			}
		}
		sameOrigin.ServeHTTP(w, r)
	})
}
