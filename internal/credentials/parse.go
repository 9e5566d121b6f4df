package credentials

import (
	"bytes"
	"fmt"
	"iter"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/aiondb/aiondb-ha/internal/textinput"
	"github.com/aiondb/aiondb-ha/protocol"
)

var (
	// wrapped matches a full line of base64 or hex, as openssl, base64 and xxd wrap them.
	wrapped = regexp.MustCompile(`^([A-Za-z0-9+/]{64}|[A-Za-z0-9+/]{76}|[0-9a-f]{60})$`)
	// assignment matches the front of a line that was copied from a file of variables.
	assignment = regexp.MustCompile(`^(export\s+)?AIONDB_HA_\w+\s*=`)
)

// ParseSecret returns the cluster secret in a file, without its encoding, comments and quotes.
// It is empty if the file has none. Random bytes are a secret as they are.
func ParseSecret(raw []byte) (protocol.Secret, error) {
	if isBinary(textinput.Decode(raw)) {
		return protocol.NewSecret(bytes.TrimSpace(raw)), nil
	}
	var parts []string
	for _, line := range textinput.Lines(raw) {
		if line.Value == "" {
			continue
		}
		if len(parts) > 0 && !wrapped.MatchString(parts[len(parts)-1]) {
			return protocol.Secret{}, fmt.Errorf("line %d: a second line of text: keep one secret, and begin other "+
				"lines with #", line.Number)
		}
		parts = append(parts, withoutName(line.Value))
	}
	return protocol.NewSecret(strings.Join(parts, "\n")), nil
}

func withoutName(value string) string {
	if name := assignment.FindString(value); name != "" {
		return textinput.Value(value[len(name):])
	}
	return value
}

// isBinary reports whether text has control characters, or more invalid UTF-8 than a comment
// in an 8-bit encoding explains.
func isBinary(text []byte) bool {
	invalid := 0
	for _, r := range string(text) {
		if unicode.IsControl(r) && !textinput.IsBlank(r) {
			return true
		} else if r == utf8.RuneError {
			invalid++
		}
	}
	return invalid > len(text)/8
}

// words returns the words of a file of tokens that are not in comments, with their lines.
func words(raw []byte) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		for _, line := range textinput.Lines(raw) {
			for _, word := range textinput.List(withoutName(line.Value)) {
				if !yield(line.Number, word) {
					return
				}
			}
		}
	}
}

// ParseTokens returns the API tokens in a file, each once. With an error it returns those before the fault.
func ParseTokens(raw []byte) (tokens []protocol.Secret, err error) {
	seen := map[string]bool{}
	for line, word := range words(raw) {
		if !sendable(word) {
			return tokens, fmt.Errorf("line %d: token %d: %w", line, len(tokens)+1, errToken)
		}
		if !seen[word] {
			seen[word], tokens = true, append(tokens, protocol.NewSecret(word))
		}
	}
	return tokens, nil
}
