package daemon

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/httpapi"
)

func TestStrangerUsesDataButNotItsLog(t *testing.T) {
	secret := []byte("the-secret-of-the-cluster-0123456789")
	_, read := credentials.DeriveTokens(secret)
	var s server
	s.data.Handler = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	auth := httpapi.NewAuth(httpapi.NewAccess([][]byte{secret}, credentials.Tokens{}), nil)
	h := auth.Wrap(httpapi.ScopeByMethod, s.dataHandler())
	ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1})
	for _, c := range []struct {
		method, path, token string
		want                int
	}{
		{"PUT", "/v1/data/k", "", 200}, {"GET", "/v1/data/k", "", 200},
		{"GET", "/v1/data?from=1", "", 401}, {"GET", "/v1/data/", "", 401}, {"GET", "/v1/data", string(read.Bytes()), 200},
	} {
		r, w := httptest.NewRequestWithContext(ctx, c.method, "http://localhost"+c.path, nil), httptest.NewRecorder()
		r.Header.Set("Authorization", "Bearer "+c.token)
		if h.ServeHTTP(w, r); w.Code != c.want {
			t.Errorf("%s %s: status %d, want %d: %s", c.method, c.path, w.Code, c.want, w.Body)
		}
	}
}
