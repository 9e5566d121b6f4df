package proxy

import (
	"crypto/sha256"
	"strings"
	"unicode/utf8"

	"github.com/xdg-go/stringprep"
	"golang.org/x/text/unicode/norm"
)

// saslMapping has the steps of SASLprep (RFC 4013) without the normalization, because PostgreSQL checks the characters
// before that step. The library's table B.1 lacks U+1806.
var saslMapping = stringprep.Profile{
	Mappings:  []stringprep.Mapping{stringprep.TableB1, {0x1806: nil}},
	Prohibits: stringprep.SASLprep.Prohibits,
	CheckBiDi: true,
}

// saslPrepare returns the bytes that PostgreSQL hashes for SCRAM. A password that SASLprep refuses counts as it is.
func saslPrepare(password string) string {
	if !utf8.ValidString(password) {
		return password
	}
	mapped, err := saslMapping.Prepare(strings.Map(func(r rune) rune {
		if stringprep.TableC1_2.Contains(r) {
			return ' '
		}
		return r
	}, password))
	if err != nil || mapped == "" {
		return password
	}
	return norm.NFKC.String(mapped)
}

// scramPassword returns the password for pgconn with which SCRAM gives the same proof as in libpq.
//
// pgconn applies another profile, but leaves a password with a zero byte alone. The password is the key of an HMAC,
// which hashes a key that is longer than a block, and fills a shorter one with zero bytes. A key of exactly one block
// has no such equivalent. It fails if SASLprep refuses it and the other profile changes it.
func scramPassword(password string) string {
	key := saslPrepare(password)
	if len(key) > sha256.BlockSize {
		sum := sha256.Sum256([]byte(key))
		key = string(sum[:])
	}
	if len(key) < sha256.BlockSize {
		key += "\x00"
	}
	return key
}
