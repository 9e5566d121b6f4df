package ha

import (
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func repeatedSecret(name string) Secret {
	return NewSecret([]byte(strings.Repeat(name+"-0123456789", 4)))
}

func TestDeprecatedFieldsReachTheCredentials(t *testing.T) {
	a, b := repeatedSecret("a"), repeatedSecret("b")
	want := Credentials{Secret: a, OtherSecrets: []Secret{b}, CA: []byte("ca"), Certificate: []byte("cert"), Key: b,
		API: APITokens{Admin: []Secret{a}, Read: []Secret{b}, Required: true}}
	mixed := Config{Credentials: want}
	mixed.Credentials.Secret, mixed.Credentials.API.Required = b, false
	mixed.Secret, mixed.API.Required = a, true
	for name, c := range map[string]Config{
		"old":   {Secret: a, OtherSecrets: []Secret{b}, CA: want.CA, Certificate: want.Certificate, Key: b, API: want.API},
		"new":   {Credentials: want},
		"mixed": mixed,
	} {
		if got := c.folded(); !reflect.DeepEqual(got, Config{Credentials: want}) {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func TestReloadWithoutTokensKeepsThoseInUse(t *testing.T) {
	first, second := repeatedSecret("first"), repeatedSecret("second")
	c := newTestCluster(t)
	cfg := c.config(1)
	secret := cfg.Credentials.Secret
	var rotated atomic.Bool
	cfg.API = APITokens{Admin: []Secret{first}}
	cfg.APICertificate = func() (time.Time, string) { return time.Now().Add(time.Hour), "" }
	cfg.Reload = func() (Credentials, error) {
		if rotated.Load() {
			return Credentials{Secret: secret, OtherSecrets: []Secret{repeatedSecret("next")}}, nil
		}
		return Credentials{Secret: secret}, nil
	}
	if err := c.nodes[1].Close(); err != nil {
		t.Fatal(err)
	}
	n, err := Open(c.context(), cfg, c.dbs[1])
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	server := httptest.NewServer(n.Handler())
	defer server.Close()
	acceptsOnly := func(valid Secret) {
		t.Helper()
		if err := n.ReloadCredentials(); err != nil {
			t.Fatal(err)
		}
		for i, token := range []Secret{first, second} {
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
	if err := n.SetAPITokens(APITokens{Admin: []Secret{second}}); err != nil {
		t.Fatal(err)
	}
	rotated.Store(true)
	acceptsOnly(second)
	if s := n.Status().Credentials.APICertificate; s == nil || s.Warning == "" {
		t.Errorf("the certificate ends in an hour, and the status is %+v", s)
	}
}
