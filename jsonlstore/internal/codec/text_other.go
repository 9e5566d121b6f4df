//go:build !amd64

package codec

// escapeText is described in text_amd64.go.
func escapeText(out, text []byte) int { return escapeTextInGo(out, text) }

// checkMost leaves everything to accept.
func (table *utf8Table) checkMost(text []byte) (rest []byte, ok bool) { return text, true }

// unescapeMost leaves everything to decodeText.
func unescapeMost(out, text []byte) (size, used int) { return 0, 0 }
