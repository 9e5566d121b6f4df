// Package resave changes a text as editors, shells and copying do, for property tests of
// everything that reads files of people.
package resave

import (
	"encoding/binary"
	"math/rand/v2"
	"strings"
	"unicode/utf16"
)

// Pick returns one of the choices.
func Pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// Lines returns text with other indentation, line ends and final newline, with blanks and empty
// lines added, and with some of the comments as further lines.
func Lines(r *rand.Rand, text string, comments ...string) string {
	indent, end := Pick(r, "", "", "  ", "\t"), Pick(r, "\n", "\r\n", "\r\n", "\r")
	var out strings.Builder
	for line := range strings.Lines(text) {
		if r.IntN(4) == 0 {
			out.WriteString(Pick(r, append([]string{"", " "}, comments...)...) + end)
		}
		out.WriteString(indent + strings.TrimSuffix(line, "\n") + Pick(r, "", "", " ", "\t") + end)
	}
	return strings.TrimSuffix(out.String(), end) + Pick(r, "", end, end+end)
}

// File is Lines in one of the encodings that editors offer.
func File(r *rand.Rand, text string, comments ...string) (raw []byte) {
	text = Pick(r, "", "\ufeff") + Lines(r, text, comments...)
	order := Pick[binary.AppendByteOrder](r, nil, nil, binary.LittleEndian, binary.BigEndian)
	if order == nil {
		return []byte(text)
	}
	for _, unit := range utf16.Encode([]rune(text)) {
		raw = order.AppendUint16(raw, unit)
	}
	return raw
}

// Quote returns a value in some kind of quotes, or in none.
func Quote(r *rand.Rand, value string) string {
	return Pick(r, value, value, `"`+value+`"`, "'"+value+"'", "“"+value+"”")
}
