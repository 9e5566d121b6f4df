package embedded

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	ha "github.com/aiondb/aiondb-ha"
)

//nolint:staticcheck // it uses the deprecated fields, as programs do
//test:long
func TestReloadWithoutTokensKeepsThoseInUse(t *testing.T) {
	t.Parallel()
	repeatedSecret := func(name string) ha.Secret { return ha.NewSecret([]byte(strings.Repeat(name, 32))) }
	first, second := repeatedSecret("first"), repeatedSecret("second")
	c := Start(t)
	cfg := c.Config(1)
	secret := cfg.Credentials.Secret
	var rotated atomic.Bool
	cfg.API = ha.APITokens{Admin: []ha.Secret{first}}
	cfg.APICertificate = func() (time.Time, string) { return time.Now().Add(time.Hour), "" }
	cfg.Reload = func() (ha.Credentials, error) {
		if rotated.Load() {
			return ha.Credentials{Secret: secret, OtherSecrets: []ha.Secret{repeatedSecret("next")}}, nil
		}
		return ha.Credentials{Secret: secret}, nil
	}
	if err := c.Nodes[1].Close(); err != nil {
		t.Fatal(err)
	}
	n, err := ha.Open(c.Context(), cfg, c.dbs[1])
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	server := httptest.NewServer(n.Handler())
	defer server.Close()
	acceptsOnly := func(valid ha.Secret) {
		t.Helper()
		if err := n.ReloadCredentials(); err != nil {
			t.Fatal(err)
		}
		for i, token := range []ha.Secret{first, second} {
			request, _ := http.NewRequest(http.MethodGet, server.URL+"/v1/status", nil)
			request.Header.Set("Authorization", "Bearer "+string(token.Bytes()))
			answer, err := server.Client().Do(request)
			if err != nil {
				t.Fatal(err)
			}
			answer.Body.Close()
			if (answer.StatusCode == http.StatusOK) != token.Equal(valid) {
				t.Errorf("token %d: %s", i+1, answer.Status)
			}
		}
	}
	acceptsOnly(first)
	if err := n.SetAPITokens(ha.APITokens{Admin: []ha.Secret{second}}); err != nil {
		t.Fatal(err)
	}
	rotated.Store(true)
	acceptsOnly(second)
	if s := n.Status().Credentials.APICertificate; s == nil || s.Warning == "" {
		t.Errorf("the certificate ends in an hour, and the status is %+v", s)
	}
}
