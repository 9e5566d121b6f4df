package protocol

import (
	"crypto/sha256"
	"crypto/subtle"
	"fmt"
	"io"
	"log/slog"
)

// redactedSecret is printed in place of every Secret.
const redactedSecret = "(secret)"

// Secret is a byte string that is not printed, logged or encoded by accident. Every
// verb and encoder shows one fixed word or an address, also for an unexported
// field. The zero value is the empty secret. A Secret is immutable.
type Secret struct {
	// A pointer, because package fmt calls no methods of unexported fields. Not a
	// slice, because some loggers print slices without calling any method.
	hidden *string
}

// NewSecret returns a Secret that holds a copy of raw.
func NewSecret[T ~string | ~[]byte](raw T) Secret {
	if len(raw) == 0 {
		return Secret{}
	}
	text := string(raw)
	return Secret{&text}
}

// Bytes returns a copy of the secret, nil if it is empty. Check Len first if the secret is optional:
// see RejectEmptySecrets.
func (s Secret) Bytes() []byte {
	if s.hidden == nil {
		noteEmptyRead()
		return nil
	}
	return []byte(*s.hidden)
}

// Len returns the number of bytes.
func (s Secret) Len() int {
	if s.hidden == nil {
		return 0
	}
	return len(*s.hidden)
}

// Equal compares in a time that depends only on the lengths.
func (s Secret) Equal(other Secret) bool {
	a, b := sha256.Sum256(s.Bytes()), sha256.Sum256(other.Bytes())
	return subtle.ConstantTimeCompare(a[:], b[:]) == 1
}

// String returns a fixed word.
func (s Secret) String() string { return redactedSecret }

// GoString is String, for %#v.
func (s Secret) GoString() string { return redactedSecret }

// Format writes a fixed word for every verb.
func (s Secret) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, redactedSecret) }

// MarshalText is String, for JSON and other encoders.
func (s Secret) MarshalText() ([]byte, error) { return []byte(redactedSecret), nil }

// LogValue is String, for log/slog.
func (s Secret) LogValue() slog.Value { return slog.StringValue(redactedSecret) }
