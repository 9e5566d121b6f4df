package codec

import (
	"bytes"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// payloadEncoding is the encoding of a payload in "command".
type payloadEncoding uint8

const (
	asJSON   payloadEncoding = iota // "command" is the payload, byte for byte; there is no field "encoding"
	asText                          // "command" is a string with the payload's text
	asBase64                        // "command" is a string with the payload in base64
	asNil                           // "command" is null: the payload is nil, not empty
)

// encodingWords are the values of the field "encoding", as appendPayload writes them.
var encodingWords = [...]string{asText: "text", asBase64: "base64", asNil: "nil"}

func parseEncodingWord(word []byte) (payloadEncoding, bool) {
	for e, w := range encodingWords {
		if w != "" && string(word) == w {
			return payloadEncoding(e), true
		}
	}
	return asJSON, false
}

const encodingField = `,"encoding":`

// appendPayload appends the payload of a command as the value of "command",
// followed by the field "encoding" if the payload is not JSON.
func appendPayload(dst, data []byte) []byte {
	if data == nil {
		return append(dst, `null,"encoding":"nil"`...)
	}
	if IsCompactJSON(data) && !hasEscapedBlank(data) {
		return appendUnblanked(dst, data)
	}
	dst, isText := AppendText(dst, data)
	if isText {
		return append(dst, `,"encoding":"text"`...)
	}
	dst = append(dst, '"')
	dst = appendEncoded(dst, data)
	return append(dst, `","encoding":"base64"`...)
}

// decodePayload decodes a value of "command" into new memory. ok is false for a
// value that appendPayload does not write.
func decodePayload(value []byte, encoding payloadEncoding) (data []byte, ok bool) {
	switch encoding {
	case asJSON:
		return restoreBlanks(value), true
	case asNil:
		return nil, string(value) == `null`
	}
	if len(value) < 2 || value[0] != '"' {
		return nil, false
	}
	if encoding == asBase64 {
		return decodeBase64(inner(value))
	}
	return decodeText(inner(value))
}

// blankRun is more consecutive spaces than a line ever contains. It is less than a
// sector, so a sector full of spaces was never written.
const blankRun = vfs.SectorSize / 2

// In a longer run of spaces, every blankRun-th is written as escapedBlank, which is
// the same JSON value. JSON that already has escapedBlank after blankRun-1 spaces
// is written as text, so that decoding is unambiguous.
const escapedBlank = `\u0020`

var (
	longBlank      = bytes.Repeat([]byte{' '}, blankRun)
	longBlankInLog = append(bytes.Repeat([]byte{' '}, blankRun-1), escapedBlank...)
)

// hasBlanks reports whether text has n consecutive spaces. If it has not, it
// usually reads only a few bytes.
func hasBlanks(text []byte, n int) bool {
	for i := n - 1; i < len(text); i += n {
		if text[i] != ' ' {
			continue
		}
		from := i
		for from > 0 && text[from-1] == ' ' {
			from--
		}
		for i+1 < len(text) && text[i+1] == ' ' && i-from+1 < n {
			i++
		}
		if i-from+1 >= n {
			return true
		}
	}
	return false
}

func hasEscapedBlank(data []byte) bool {
	return hasBlanks(data, blankRun-1) && bytes.Contains(data, longBlankInLog)
}

// appendUnblanked appends JSON and escapes long runs of spaces.
func appendUnblanked(dst, text []byte) []byte {
	if !hasBlanks(text, blankRun) {
		return append(dst, text...)
	}
	for {
		i := bytes.Index(text, longBlank)
		if i < 0 {
			return append(dst, text...)
		}
		dst = append(dst, text[:i]...)
		dst = append(dst, longBlankInLog...)
		text = text[i+blankRun:]
	}
}

// restoreBlanks returns a copy of JSON and reverses appendUnblanked.
func restoreBlanks(text []byte) []byte {
	if hasBlanks(text, blankRun-1) {
		return bytes.ReplaceAll(text, longBlankInLog, longBlank)
	}
	data := make([]byte, len(text))
	copy(data, text)
	return data
}
