package credentials

import (
	"fmt"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/lab/leak"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	adminToken  = "admin-token-0123456789-0123456789-0"
	admin2Token = "admin-token-second-0123456789-01234"
	viewToken   = "read-token-0123456789-0123456789-01"
)

func TestTokensValidate(t *testing.T) {
	good := Tokens{Admin: secrets(adminToken, admin2Token), Read: secrets(viewToken)}
	if err := good.Validate([]byte(testSecret)); err != nil {
		t.Error(err)
	}
	var many []string
	for i := range MaxTokens + 1 {
		many = append(many, fmt.Sprint(adminToken, i))
	}
	for name, bad := range map[string]Tokens{
		"short":       {Admin: secrets("short")},
		"empty":       {Admin: secrets("")},
		"long":        {Read: secrets(strings.Repeat("a", MaxTokenLen+1))},
		"blank":       {Read: secrets(viewToken + " ")},
		"line break":  {Read: secrets(viewToken + "\nx")},
		"the secret":  {Admin: secrets(testSecret)},
		"twice":       {Admin: secrets(adminToken), Read: secrets(adminToken)},
		"too many":    {Admin: secrets(many...)},
		"not ASCII":   {Admin: secrets(adminToken + "ü")},
		"a quotation": {Admin: secrets(`"` + adminToken)},
	} {
		if err := bad.Validate([]byte(testSecret)); err == nil {
			t.Errorf("%s: accepted", name)
		} else if found := leak.Find([]byte(err.Error()), []byte(adminToken)); found != "" {
			t.Errorf("%s: %s", name, found)
		}
	}
}

// The name of a token never contains a part of its secret.
func TestTokenName(t *testing.T) {
	for token, want := range map[string]string{
		"alice." + adminToken: "alice", "Bob-2_x." + adminToken + ".more": "Bob-2_x",
		adminToken: "", "." + adminToken: "", "a=b." + adminToken: "", adminToken + "." + adminToken: "",
		"secret-part.of-a-short-token-with-32-b": "",
	} {
		if got := TokenName([]byte(token)); got != want {
			t.Errorf("the name of %s is %q, want %q", token, got, want)
		}
	}
}

func TestDerivedTokens(t *testing.T) {
	admin, read := DeriveTokens([]byte(testSecret))
	again, _ := DeriveTokens([]byte(testSecret))
	other, _ := DeriveTokens([]byte(testSecret + "2"))
	if !admin.Equal(again) || admin.Equal(read) || admin.Equal(other) {
		t.Error("the tokens do not depend on secret and scope alone")
	}
	if err := (Tokens{Admin: []protocol.Secret{admin},
		Read: []protocol.Secret{read}}).Validate([]byte(testSecret)); err != nil {
		t.Error(err)
	}
}

func TestEmptySecretDerivesNothing(t *testing.T) {
	admin, read := DeriveTokens(nil)
	if n := admin.Len() + read.Len() + DerivePassword(nil).Len(); n > 0 {
		t.Errorf("%d bytes of tokens and password", n)
	}
	if _, err := NewAuthority(nil); err == nil {
		t.Error("it derives an authority")
	}
}
