package httpapi

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/credentials"
)

func TestStreamEndsWithItsToken(t *testing.T) {
	_, derived := credentials.DeriveTokens([]byte(cluster))
	for token, revoke := range map[string]func(*Access){
		string(derived.Bytes()): func(a *Access) { a.SetSecrets([][]byte{[]byte(cluster + "2")}) },
		viewToken:               func(a *Access) { a.SetTokens(credentials.Tokens{Admin: secrets(adminToken)}) },
	} {
		for _, path := range []string{"/v1/events", "/v1/watch"} {
			access := newTestAccess()
			kept := access.token(adminToken).valid
			server := httptest.NewServer(serveWith(newFake(), access))
			defer server.Close()
			request, _ := http.NewRequest("GET", server.URL+path, nil)
			request.Header.Set("Authorization", "Bearer "+token)
			answer, err := (&http.Client{Timeout: 10 * time.Second}).Do(request)
			if err != nil || answer.StatusCode != http.StatusOK {
				t.Fatalf("%s: %v, %v", path, answer, err)
			}
			access.SetSecrets([][]byte{[]byte(cluster + "2"), []byte(cluster)})
			revoke(access)
			if _, err := io.ReadAll(answer.Body); err != nil || kept.Err() != nil {
				t.Fatalf("%s has gone on (%v), or another token is revoked (%v)", path, err, kept.Err())
			}
		}
	}
}
