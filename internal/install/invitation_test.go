package install

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/lab/resave"
	"github.com/aiondb/aiondb-ha/internal/settings"
)

const testSecret = "0123456789abcdef0123456789abcdef"

func sample() Invitation {
	return Invitation{Kind: ForNode, Engine: settings.EngineAionDB, APIs: []string{"db1:7700", "[fd00::2]:7700"},
		Secret: []byte(testSecret), Founders: []string{"db1:7600", "[fd00::2]:7600"}, DataPort: 5432,
		Shared: map[string]string{"profile": "calm"}, AionDB: map[string]string{aiondbPassword: `a "b" $c`}}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func TestInvitationSurvivesEditorsAndMail(t *testing.T) {
	text := string(sample().Text())
	_, block, _ := strings.Cut(text, "\n-----")
	forms := [][]byte{[]byte("Hello,\n> " + strings.ReplaceAll(text, "\n", "\n> ") + "\nRegards"),
		[]byte(strings.ReplaceAll(text, "--", "–")), []byte(strings.ReplaceAll(block, "\n", " "))}
	r := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		forms = append(forms, resave.File(r, text, "# for the new cluster"))
	}
	for _, form := range forms {
		if got, err := Parse(form); err != nil || !reflect.DeepEqual(got, sample()) {
			t.Fatalf("%q: got %+v, %v", form, got, err)
		}
	}
}

//test:long
func TestDamagedInvitationIsNamed(t *testing.T) {
	text := sample().Text()
	begin, end := bytes.Index(text, []byte("-----\n"))+len("-----\n"), bytes.Index(text, []byte("\n-----END"))
	for n := range bytes.LastIndex(text, []byte("INVITATION")) + len("INVITATION") {
		_, err := Parse(text[:n])
		wantError(t, err, "cut off")
	}
	for at := begin; at < end-1; at++ { // the last character has bits that do not count
		if text[at] == '\n' {
			continue
		}
		_, err := Parse(text[at:])
		wantError(t, err, "cut off")
		_, err = Parse(append(bytes.Clone(text[:at]), text[at+1:]...))
		wantError(t, err, "damaged")
		changed := bytes.Clone(text)
		changed[at] = map[bool]byte{true: 'B', false: 'A'}[text[at] == 'A']
		_, err = Parse(changed)
		wantError(t, err, "damaged")
	}
	_, err := Parse(append(bytes.Clone(text), text...))
	wantError(t, err, "several")
}

// sealed returns an invitation with any content and the right checksum.
func sealed(body []byte) []byte {
	sum := sha256.Sum256(body)
	return []byte("BEGIN " + blockName + "\n" +
		base64.StdEncoding.EncodeToString(append(bytes.Clone(body), sum[:checksumLen]...)) + "\nEND " + blockName)
}

func TestInvitationAddsNoLineOrSetting(t *testing.T) {
	for _, change := range []func(*Invitation){
		func(inv *Invitation) { inv.APIs = []string{"db1:7700\nPROXY_FLAGS=--listen"} },
		func(inv *Invitation) { inv.Founders = []string{"a,b:7600"} },
		func(inv *Invitation) { inv.Shared["role-command"] = "/bin/sh" },
		func(inv *Invitation) { inv.AionDB["LD_PRELOAD"] = "x" },
		func(inv *Invitation) { inv.AionDB[aiondbPassword] = "x'; id; '" },
		func(inv *Invitation) { inv.AionDB[aiondbPassword] = "x\nPATH=y" },
		func(inv *Invitation) { inv.Secret = nil },
		func(inv *Invitation) { inv.Kind, inv.ReadToken = ForProxy, testSecret+"\n"+testSecret },
	} {
		inv := sample()
		change(&inv)
		_, err := Parse(inv.Text())
		wantError(t, err, "not valid")
	}
	_, err := Parse(sealed([]byte(`{"kind": "node", "new": 1}`)))
	wantError(t, err, "a later release")
}

func TestProxyInvitationOnlyReads(t *testing.T) {
	inv, err := sample().forProxy()
	must(t, err)
	got, err := Parse(inv.Text())
	must(t, err)
	_, read := credentials.DeriveTokens([]byte(testSecret))
	authority, err := credentials.NewAuthority([]byte(testSecret))
	must(t, err)
	if want := (Invitation{Kind: ForProxy, Engine: sample().Engine, APIs: sample().APIs, ReadToken: string(read.Bytes()),
		Authority: string(authority.PEM())}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v", got)
	}
}

func FuzzParse(f *testing.F) {
	f.Add(sample().Text())
	f.Add([]byte(`{"kind":"node","engine":"demo","apis":["a:1"],"secret":"` + testSecret + testSecret + `"}`))
	f.Fuzz(func(t *testing.T, raw []byte) {
		for _, text := range [][]byte{raw, sealed(raw)} {
			if inv, err := Parse(text); err == nil {
				if again, err := Parse(inv.Text()); err != nil || !bytes.Equal(again.Text(), inv.Text()) {
					t.Errorf("%+v is read as %+v, %v", inv, again, err)
				}
			}
		}
	})
}
