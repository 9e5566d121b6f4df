package ha

import (
	"reflect"
	"strings"
	"testing"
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
