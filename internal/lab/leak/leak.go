// Package leak finds secrets in the output of a program. It is for tests.
package leak

import (
	"bytes"
	"encoding/base32"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"strings"
)

// window is how many consecutive bytes of a secret count as a leak.
const window = 10

// Find searches out for secret or a part of it, as plain text and in all encodings
// that a program may use by accident: hexadecimal, base64 and base32 at any
// alignment, and numbers. It returns a description of what it found, "" if nothing.
// The secret must have at least window bytes.
func Find(out, secret []byte) string {
	if len(secret) < window {
		return fmt.Sprintf("error in the test: the secret has only %d bytes", len(secret))
	}
	for name, spelling := range spellings(secret) {
		if i := bytes.Index(out, []byte(spelling)); i >= 0 {
			return fmt.Sprintf("%s: …%s…", name, around(out, i, len(spelling)))
		}
	}
	lower := bytes.ToLower(out)
	for i := 0; i+window <= len(secret); i++ {
		part := secret[i : i+window]
		if at := bytes.Index(out, part); at >= 0 {
			return fmt.Sprintf("bytes %d to %d: …%s…", i, i+window, around(out, at, window))
		}
		if at := bytes.Index(lower, []byte(hex.EncodeToString(part))); at >= 0 {
			return fmt.Sprintf("bytes %d to %d in hexadecimal: …%s…", i, i+window, around(out, at, 2*window))
		}
	}
	return ""
}

func around(out []byte, at, n int) string {
	return strings.ToValidUTF8(string(out[max(0, at-40):min(len(out), at+n+10)]), "?")
}

func spellings(secret []byte) map[string]string {
	join := func(format, sep string) string {
		parts := make([]string, window)
		for i, b := range secret[:window] {
			parts[i] = fmt.Sprintf(format, b)
		}
		return strings.Join(parts, sep)
	}
	all := map[string]string{
		"as numbers":                       join("%d", " "),
		"as numbers in a list":             join("%d", ","),
		"as numbers in a list, ":           join("%d", ", "),
		"as Go bytes":                      join("0x%x", ", "),
		"as bytes with blanks":             join("%02x", " "),
		"as bytes with blanks, upper case": join("%02X", " "),
		"with colons":                      join("%02x", ":"),
	}
	// Text before the secret shifts its encoding. The characters at both ends
	// depend on neighbouring bytes and are omitted.
	for shift := range 3 {
		plain := base64.RawStdEncoding.EncodeToString(append(make([]byte, shift), secret...))
		url := base64.RawURLEncoding.EncodeToString(append(make([]byte, shift), secret...))
		from, to := (shift*4+2)/3, len(plain)-1
		all[fmt.Sprintf("in base64, shifted by %d", shift)] = plain[from:to]
		all[fmt.Sprintf("in base64 of URLs, shifted by %d", shift)] = url[from:to]
	}
	for shift := range 5 {
		text := base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(append(make([]byte, shift), secret...))
		all[fmt.Sprintf("in base32, shifted by %d", shift)] = text[(shift*8+4)/5 : len(text)-1]
	}
	return all
}
