package demodb

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"unicode/utf8"
)

// Limits of a change.
const (
	MaxKeyLen   = 1024    // bytes
	MaxValueLen = 1 << 20 // bytes
)

// change is what a record does to one key. The log holds it as compact JSON, so
// that people can read it:
//
//	{"put":"k","value":"v"}
//	{"put":"k","value_base64":"//4="}       a value that is not UTF-8
//	{"delete":"k"}
type change struct {
	Put    *string `json:"put,omitempty"`
	Delete *string `json:"delete,omitempty"`
	valueJSON
}

func newPut(key string, value []byte) change {
	return change{Put: &key, valueJSON: newValueJSON(value)}
}

func newDelete(key string) change { return change{Delete: &key} }

// text returns the JSON text of c.
func (c change) text() []byte {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	_ = enc.Encode(c) // cannot fail: a Buffer accepts every write, and every string can be encoded
	return bytes.TrimSuffix(b.Bytes(), []byte{'\n'})
}

var errBadChange = errors.New("want a put of a key with a value, or a delete of a key")

// parseChange reads a change and checks its limits.
func parseChange(text []byte) (change, error) {
	c, ok := parsePlain(text)
	if !ok {
		c = change{}
		if err := json.Unmarshal(text, &c); err != nil {
			return change{}, fmt.Errorf("change: %w", err)
		}
	}
	hasValue := c.Value != nil || c.Base64 != nil
	if (c.Put == nil) == (c.Delete == nil) || hasValue != (c.Put != nil) || c.Value != nil && c.Base64 != nil {
		return change{}, errBadChange
	}
	if n := len(c.key()); n > MaxKeyLen {
		return change{}, fmt.Errorf("key of %d bytes, the limit is %d", n, MaxKeyLen)
	}
	value, err := c.value()
	if err != nil {
		return change{}, err
	}
	if len(value) > MaxValueLen {
		return change{}, fmt.Errorf("value of %d bytes, the limit is %d", len(value), MaxValueLen)
	}
	return c, nil
}

// parsePlain reads the most frequent changes, in which every string is ASCII
// without escapes, ten times faster than the JSON package. Every record is
// parsed once by its replica and once by each node that applies it.
func parsePlain(text []byte) (c change, ok bool) {
	if rest, ok := bytes.CutPrefix(text, []byte(`{"put":"`)); ok {
		key, rest, ok := cutPlain(rest, `","value":"`)
		if !ok {
			return c, false
		}
		value, rest, ok := cutPlain(rest, `"}`)
		return change{Put: &key, valueJSON: valueJSON{Value: &value}}, ok && len(rest) == 0
	}
	if rest, ok := bytes.CutPrefix(text, []byte(`{"delete":"`)); ok {
		key, rest, ok := cutPlain(rest, `"}`)
		return change{Delete: &key}, ok && len(rest) == 0
	}
	return c, false
}

// cutPlain returns the string at the start of text up to end, which begins with
// the closing quote, and what follows end.
func cutPlain(text []byte, end string) (s string, rest []byte, ok bool) {
	for i, b := range text {
		if b == '"' {
			rest, ok = bytes.CutPrefix(text[i:], []byte(end))
			return string(text[:i]), rest, ok
		}
		if b < ' ' || b >= utf8.RuneSelf || b == '\\' {
			return "", nil, false
		}
	}
	return "", nil, false
}

func (c change) key() string {
	if c.Put != nil {
		return *c.Put
	}
	return *c.Delete
}

// checkKey returns an error that wraps ErrBadKey if a client may not use key.
func checkKey(key string) error {
	if n := len(key); n == 0 || n > MaxKeyLen {
		return fmt.Errorf("%w: a key of %d bytes, want 1 to %d", ErrBadKey, n, MaxKeyLen)
	}
	if !utf8.ValidString(key) {
		return fmt.Errorf("%w: it is not UTF-8", ErrBadKey)
	}
	return nil
}
