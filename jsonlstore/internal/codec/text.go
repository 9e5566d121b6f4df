package codec

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"slices"
)

// A text is written in base64 if more than one in textPerEscape bytes needs an
// escape, because base64 is shorter then. Short texts may have shortTextEscapes
// more.
const (
	textPerEscape    = 4
	shortTextEscapes = 512
)

// textEscapes maps a byte to the character after the backslash in its escape, or to
// 0 if it needs none. textUnescapes is the inverse.
var (
	textEscapes   = [256]byte{'"': '"', '\\': '\\', '\n': 'n', '\r': 'r', '\t': 't'}
	textUnescapes = [256]byte{'"': '"', '\\': '\\', 'n': '\n', 'r': '\r', 't': '\t'}
)

// AppendText appends data as a JSON string. It returns false and appends nothing if
// data is not UTF-8, has control characters other than tab, newline and carriage
// return, or needs too many escapes. It usually detects binary data within a few
// bytes.
func AppendText(dst, data []byte) ([]byte, bool) {
	start := len(dst)
	dst = slices.Grow(dst, maxLineLen(len(data)))
	out := dst[start:cap(dst)]
	n := escapeText(out[1:], data)
	if n == 0 && len(data) > 0 || !isPrintable(data) {
		return dst[:start], false
	}
	out[0], out[n+1] = '"', '"'
	text := out[:n+2]
	if hasBlanks(text, blankRun) {
		return appendUnblanked(dst, bytes.Clone(text)), true
	}
	return dst[:start+len(text)], true
}

func maxEscapes(textLen int) int { return textLen/textPerEscape + shortTextEscapes }

// escapeTextInGo is escapeText for CPUs without an implementation of their own.
func escapeTextInGo(out, text []byte) int {
	escapes := maxEscapes(len(text)) // number of escapes still allowed
	n := 0
	i := 0
	for ; len(text)-i >= 2*blockLen; i += blockLen {
		size := escapeBlock((*[4 * blockLen]byte)(out[n:]), (*[2 * blockLen]byte)(text[i:]))
		if escapes -= size - blockLen; size == 0 || escapes < 0 {
			return 0
		}
		n += size
	}
	for i < len(text) {
		if len(text)-i >= 8 {
			w := binary.LittleEndian.Uint64(text[i:])
			binary.LittleEndian.PutUint64(out[n:], w)
			marks := special(w)
			if marks == 0 {
				i += 8
				n += 8
				continue
			}
			plain := bits.TrailingZeros64(marks) / 8
			i += plain
			n += plain
		}
		c := text[i]
		i++
		if e := textEscapes[c]; e != 0 {
			if escapes--; escapes < 0 {
				return 0
			}
			out[n] = '\\'
			n++
			c = e
		} else if c < ' ' {
			return 0
		}
		out[n] = c
		n++
	}
	return n
}

// isPrintable reports whether text is UTF-8 without control characters from U+007F
// on. The caller has checked those below U+0020.
func isPrintable(text []byte) bool {
	const del = 0x7f
	return bytes.IndexByte(text, del) < 0 && printableSteps.accept(text)
}

// decodeText decodes a string written by AppendText, without its quotes. ok is
// false if it has other escapes, or a quote without a backslash. Control characters
// are accepted.
func decodeText(text []byte) (data []byte, ok bool) {
	data = make([]byte, len(text))
	copy(data, text)
	plain := bytes.IndexByte(text, '\\')
	if plain < 0 {
		plain = len(text)
	}
	if bytes.IndexByte(text[:plain], '"') >= 0 {
		return nil, false
	}
	size, used := unescapeMost(data[plain:], text[plain:])
	n := plain + size
	for i := plain + used; i < len(text); {
		if len(text)-i >= 2*blockLen {
			size, used := unescapeBlock((*[2 * blockLen]byte)(data[n:]), (*[2 * blockLen]byte)(text[i:]))
			n += size
			i += used
			if used >= blockLen {
				continue
			}
		} else if len(text)-i >= 8 {
			w := binary.LittleEndian.Uint64(text[i:])
			binary.LittleEndian.PutUint64(data[n:], w)
			marks := special(w)
			if marks == 0 {
				i += 8
				n += 8
				continue
			}
			plain := bits.TrailingZeros64(marks) / 8
			i += plain
			n += plain
		}
		c := text[i]
		i++
		if c == '"' {
			return nil, false
		}
		if c == '\\' {
			if i == len(text) {
				return nil, false
			}
			c = textUnescapes[text[i]]
			i++
			if c == 0 {
				if !bytes.HasPrefix(text[i-2:], []byte(escapedBlank)) {
					return nil, false
				}
				c = ' '
				i += len(escapedBlank) - 2
			}
		}
		data[n] = c
		n++
	}
	return data[:n:n], true
}
