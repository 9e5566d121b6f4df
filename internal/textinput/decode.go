// Package textinput reads text as people type it and editors save it. Settings, secrets,
// certificates, backups and arguments all pass through it, so they accept the same forms.
//
// It undoes only what has one meaning. What could mean two things is an error.
package textinput

import (
	"bytes"
	"strings"
	"unicode"

	"golang.org/x/text/encoding"
	utf16 "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
)

const byteOrderMark = "\ufeff"

// wide lists the encodings that Decode converts. UTF-32 is first, because its mark begins
// like that of UTF-16.
var wide = []encoding.Encoding{
	utf32.UTF32(utf32.LittleEndian, utf32.IgnoreBOM), utf32.UTF32(utf32.BigEndian, utf32.IgnoreBOM),
	utf16.UTF16(utf16.LittleEndian, utf16.IgnoreBOM), utf16.UTF16(utf16.BigEndian, utf16.IgnoreBOM),
}

// Decode returns a file as UTF-8 with LF line ends and no byte order mark. It converts UTF-16
// and UTF-32, and keeps other bytes that are not UTF-8. The result may share memory with raw.
func Decode(raw []byte) []byte {
	if e := encodingOf(raw); e != nil {
		if text, err := e.NewDecoder().Bytes(raw); err == nil {
			raw = text
		}
	}
	raw = bytes.TrimLeft(raw, byteOrderMark)
	if bytes.IndexByte(raw, '\r') >= 0 {
		for _, end := range []string{"\r\r\n", "\r\n", "\r"} { // the first is CRLF that was converted again
			raw = bytes.ReplaceAll(raw, []byte(end), []byte("\n"))
		}
	}
	return raw
}

// sampleBytes is how much of a file decides on its encoding.
const sampleBytes = 32

// encodingOf returns the encoding of a file, nil if it is none of wide.
func encodingOf(raw []byte) encoding.Encoding {
	for _, e := range wide {
		if beginsAs(e, raw) {
			return e
		}
	}
	return nil
}

// beginsAs reports whether raw begins with mostly ASCII in an encoding, or with its byte order mark.
func beginsAs(e encoding.Encoding, raw []byte) bool {
	front, err := e.NewDecoder().Bytes(raw[:min(len(raw), sampleBytes)])
	lead := 0 // of ASCII over other characters
	for _, r := range string(front) {
		if r > 0 && r <= unicode.MaxASCII {
			lead++
		} else {
			lead--
		}
	}
	return err == nil && (lead > 0 || bytes.HasPrefix(front, []byte(byteOrderMark)))
}

// IsBlank reports whether r is white space, an invisible character that comes with pasted
// text, or the end-of-file mark of DOS.
func IsBlank(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) || r == '\x1a' }

// Trim removes blanks from both ends.
func Trim(text string) string { return strings.TrimFunc(text, IsBlank) }

// Unindent returns a decoded file without empty lines, comment lines and blanks around its
// lines. Every line ends in a newline. It suits formats in which none of them has a meaning.
func Unindent(raw []byte) []byte {
	out := make([]byte, 0, len(raw)+1)
	for line := range bytes.Lines(Decode(raw)) {
		out = appendLine(out, line)
	}
	return out
}

func appendLine(out, line []byte) []byte {
	if line = bytes.TrimFunc(line, IsBlank); len(line) == 0 || isComment(string(line[:min(len(line), len("// "))])) {
		return out
	}
	return append(append(out, line...), '\n')
}
