package health

import (
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode"
)

// OpenSSL has made these certificates in 2027, for ten years. Each name says what is special about its file. The
// intermediates "brief", which lasts a year, and "renewed" are both issuers of "below".
func TestFlawsOfCertificates(t *testing.T) {
	const key = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"
	for _, c := range []struct {
		chain string
		year  int
		want  string
	}{
		{"rsa", 2030, ""}, {"ed25519", 2030, ""}, {"p384", 2030, ""}, {"pss-signature", 2030, ""},
		{"sha1-root", 2030, ""}, {"rsa sha1-root", 2030, ""}, {"", 2030, ""},
		{"pss-key", 2030, "unsupported key"}, {"ed448", 2030, "unsupported key"}, {"p224", 2030, "unsupported key"},
		{"brainpool", 2030, "unsupported form"}, {"negative-serial", 2030, "unsupported form"},
		{"rsa negative-serial", 2030, "unsupported form"},
		{"sha1", 2030, "unsupported signature"}, {"sha224", 2030, "unsupported signature"},
		{"pss-long-salt", 2030, "unsupported signature"},
		{"client-only", 2030, "lacks the usage"}, {"critical", 2030, "unknown critical"},
		{"trusted", 2030, ""}, {"trusted", 2040, "expired on"},
		{"below brief", 2027, ""}, {"below brief", 2030, "intermediate certificate that expired on 2028-01"},
		{"below brief renewed", 2030, ""}, {"rsa brief", 2030, ""},
		{"rsa", 2040, "expired on 2037-01"}, {"sha1-root", 2040, "expired on"}, {"rsa", 2020, "not valid before 2027-01"},
	} {
		text := []byte(key)
		for name := range strings.FieldsSeq(c.chain) {
			one, err := os.ReadFile("testdata/certificates/" + name + ".pem")
			if err != nil {
				t.Fatal(err)
			}
			text = append(text, one...)
		}
		got := flawOfChain(text, time.Date(c.year, 6, 1, 0, 0, 0, 0, time.UTC))
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%q in %d: got %q, want %q", c.chain, c.year, got, c.want)
		}
	}
}

// Whatever a file holds, the warning about it is one line without control characters.
func FuzzCertificateFile(f *testing.F) {
	files, err := filepath.Glob("testdata/certificates/*.pem")
	if err != nil || len(files) == 0 {
		f.Fatal("there are no certificates", err)
	}
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			f.Fatal(err)
		}
		block, _ := pem.Decode(text)
		f.Add(block.Bytes, text)
	}
	f.Fuzz(func(t *testing.T, first, rest []byte) {
		text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: first}), rest...)
		flaw := flawOfChain(text, time.Date(2030, 6, 1, 0, 0, 0, 0, time.UTC))
		if strings.ContainsFunc(flaw, unicode.IsControl) {
			t.Errorf("%q", flaw)
		}
	})
}
