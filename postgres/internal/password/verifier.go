package password

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"regexp"
	"strconv"

	"github.com/aiondb/aiondb-ha/protocol"
)

// iterations and saltBytes are PostgreSQL's defaults.
const iterations, saltBytes = 4096, 16

// verifierHead matches the iterations and the salt. A role can choose its own verifier, so the iterations are limited.
var verifierHead = regexp.MustCompile(`^SCRAM-SHA-256\$([1-9]\d{0,5}):([^$]+)\$`)

// newVerifier returns what pg_authid stores for a password. A statement with it puts no password into a log.
func newVerifier(password protocol.Secret) (string, error) {
	salt := make([]byte, saltBytes)
	_, _ = rand.Read(salt) // it never fails
	return verifier(password, salt, iterations)
}

// verifier computes the keys of SCRAM. SASLprep would leave an ASCII password as it is.
func verifier(password protocol.Secret, salt []byte, rounds int) (string, error) {
	salted, err := pbkdf2.Key(sha256.New, string(password.Bytes()), salt, rounds, sha256.Size)
	if err != nil {
		return "", err
	}
	key := func(label string) []byte {
		mac := hmac.New(sha256.New, salted)
		mac.Write([]byte(label))
		return mac.Sum(nil)
	}
	stored, text := sha256.Sum256(key("Client Key")), base64.StdEncoding.EncodeToString
	return fmt.Sprintf("SCRAM-SHA-256$%d:%s$%s:%s", rounds, text(salt), text(stored[:]), text(key("Server Key"))), nil
}

// identify returns the password that a stored verifier is for, or the empty one if it is none of the candidates.
func identify(stored string, candidates []protocol.Secret) protocol.Secret {
	head := verifierHead.FindStringSubmatch(stored)
	if head == nil {
		return protocol.Secret{}
	}
	rounds, _ := strconv.Atoi(head[1])                  // the pattern has checked it
	salt, _ := base64.StdEncoding.DecodeString(head[2]) // a wrong one fails the comparison
	for _, password := range candidates {
		if own, err := verifier(password, salt, rounds); err == nil && own == stored {
			return password
		}
	}
	return protocol.Secret{}
}
