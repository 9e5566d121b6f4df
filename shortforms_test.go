package ha

import (
	"bytes"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
)

func TestDifferencesInBothPlacesCauseAWarning(t *testing.T) {
	a, b := repeatedSecret("a"), repeatedSecret("b")
	for field, set := range map[string]func(*Config){
		"":             func(c *Config) { c.OtherSecrets, c.Credentials.OtherSecrets = []Secret{b}, []Secret{b} },
		"Secret":       func(c *Config) { c.Secret = b },
		"CA":           func(c *Config) { c.CA, c.Credentials.CA = []byte("a"), []byte("b") },
		"Certificate":  func(c *Config) { c.Certificate, c.Credentials.Certificate = []byte("a"), []byte("b") },
		"Key":          func(c *Config) { c.Key, c.Credentials.Key = a, b },
		"OtherSecrets": func(c *Config) { c.OtherSecrets, c.Credentials.OtherSecrets = []Secret{a}, []Secret{b} },
		"API.Admin":    func(c *Config) { c.API.Admin, c.Credentials.API.Admin = []Secret{a}, []Secret{b} },
		"API.Read":     func(c *Config) { c.API.Read, c.Credentials.API.Read = []Secret{a}, []Secret{b} },
	} {
		var log bytes.Buffer
		cfg := Config{NodeID: 1, Nodes: []string{"127.0.0.1:7600"}, BindAddr: "127.0.0.1:0", DataDir: t.TempDir(),
			Secret: a, Credentials: Credentials{Secret: a}, Logger: hclog.New(&hclog.LoggerOptions{Output: &log})}
		set(&cfg)
		if field != "Secret" { // the others need no valid values
			cfg.warnOfDifferences()
		} else if p, err := Prepare(t.Context(), cfg); err != nil || p.Close() != nil {
			t.Fatal("the node does not start or close:", err)
		}
		if got := log.String(); field == "" && got != "" ||
			field != "" && strings.Count(got, "write cfg.Credentials."+field+" ") != 1 {
			t.Errorf("%q: the log: %s", field, got)
		}
	}
}

func TestReloadOfCredentialsKeepsTheShortForms(t *testing.T) {
	first, second := repeatedSecret("first"), repeatedSecret("second")
	var (
		log      bytes.Buffer
		returned = Credentials{API: APITokens{Admin: []Secret{second}}}
		failure  error
	)
	reload := Config{Secret: first, OtherSecrets: []Secret{second}, CA: []byte("ca"), Certificate: []byte("cert"),
		Key: first, API: APITokens{Admin: []Secret{first}, Required: true},
		Logger: hclog.New(&hclog.LoggerOptions{Output: &log}),
		Reload: func() (Credentials, error) { return returned, failure }}.folded().Reload
	want := Credentials{Secret: first, OtherSecrets: []Secret{second}, CA: []byte("ca"), Certificate: []byte("cert"),
		Key: first, API: APITokens{Admin: []Secret{second}, Required: true}}
	for range 2 {
		if got, err := reload(); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v", got, err)
		}
	}
	if strings.Count(log.String(), "write cfg.Credentials.Secret ") != 1 {
		t.Errorf("the log: %s", &log)
	}

	failure = errors.New("unreadable")
	if _, err := reload(); !errors.Is(err, failure) {
		t.Errorf("the error of Reload became %v", err)
	}
	failure = nil
	for _, returned.Secret = range []Secret{second, {}} { // after a rotation, the first secret must not return
		if got, _ := reload(); !got.Secret.Equal(returned.Secret) || len(got.OtherSecrets) > 0 {
			t.Errorf("after a rotation: %d bytes of secret, and %d others", got.Secret.Len(), len(got.OtherSecrets))
		}
	}
}
