package codec

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
)

// An editor or a copy between systems may save the files of a stopped store in another form.
// The functions here undo that in memory. The checksums then decide as usual.

const ByteOrderMark = "\ufeff"

// Utf16Order returns the byte order of JSON in UTF-16, nil for any other text.
func Utf16Order(text []byte) binary.ByteOrder {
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

// Compacted returns JSON without white space between its tokens, nil if text is not JSON.
func Compacted(text []byte) []byte {
	var out bytes.Buffer
	if json.Compact(&out, TrimBlanks(text)) != nil {
		return nil
	}
	return out.Bytes()
}
