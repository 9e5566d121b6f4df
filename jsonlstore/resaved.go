package jsonlstore

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"reflect"
	"unicode/utf16"
)

// An editor or a copy between systems may save the files of a stopped store in another form.
// The functions here undo that in memory. The checksums then decide as usual.

const byteOrderMark = "\ufeff"

// utf16Order returns the byte order of JSON in UTF-16, nil for any other text.
func utf16Order(text []byte) binary.ByteOrder {
	const units = 8 // more than damage imitates
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		n := 0
		for ; n < units && 2*n+1 < len(text); n++ {
			if u := order.Uint16(text[2*n:]); (u < '\t' || u > '~') && u != 0xfeff {
				break
			}
		}
		if n == units {
			return order
		}
	}
	return nil
}

// compacted returns JSON without white space between its tokens, nil if text is not JSON.
func compacted(text []byte) []byte {
	var out bytes.Buffer
	if json.Compact(&out, trimBlanks(text)) != nil {
		return nil
	}
	return out.Bytes()
}

// decodeResavedState decodes a state file in any encoding, indentation and order of fields. It
// returns nil unless that is the only change.
func decodeResavedState(text []byte) *stableState {
	if order := utf16Order(text); order != nil {
		units := make([]uint16, len(text)/2)
		for i := range units {
			units[i] = order.Uint16(text[2*i:])
		}
		text = []byte(string(utf16.Decode(units)))
	}
	if st, err := decodeState(bytes.ReplaceAll(trimBlanks(text), []byte("\r\n"), []byte("\n"))); err == nil {
		return st
	}
	// The checksum covers our own indentation, so compare with what we would write.
	text = compacted(text)
	var f, written stateFields
	if text == nil || eachField(text, f.set) != nil {
		return nil
	}
	st, err := f.state(true)
	if err == nil && eachField(compacted(encodeState(st)), written.set) == nil && reflect.DeepEqual(f, written) {
		return st
	}
	return nil
}

// checkForm rejects a log whose entries are no longer lines of UTF-8. The error is not
// logstore.ErrCorrupt: a repair would cut off every entry, and a conversion loses none.
func (s *scanner) checkForm() error {
	front := make([]byte, min(s.size, readChunk))
	n, _ := s.r.ReadAt(front, 0) // the scan reports errors
	front = front[:n]
	first, rest, _ := bytes.Cut(trimBlanks(front), []byte("\n"))
	var form, cure string
	switch order := utf16Order(front); {
	case order == binary.LittleEndian:
		form, cure = "as UTF-16", "iconv -f UTF-16LE -t UTF-8"
	case order == binary.BigEndian:
		form, cure = "as UTF-16", "iconv -f UTF-16BE -t UTF-8"
	case bytes.IndexByte(front, '\n') < 0 && bytes.IndexByte(first, '\r') > 0 && first[0] == '{':
		form, cure = "with CR as its line end", `tr '\r' '\n'`
	case string(trimBlanks(first)) == "{" && bytes.HasPrefix(trimBlanks(rest), []byte(`"index"`)):
		form, cure = "as indented JSON", "jq -c ."
	default:
		return nil
	}
	return fmt.Errorf("%s: line 1: the file was saved %s: keep a copy, and convert it back with `%s`", s.file, form, cure)
}
