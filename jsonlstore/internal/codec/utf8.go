package codec

import "encoding/binary"

// isUTF8 is like utf8.Valid, but twice as fast for text that is not ASCII.
func isUTF8(text []byte) bool { return utf8Steps.accept(text) }

// utf8Table is an automaton without branches. In state s, the byte b leads to the
// state table[b]>>s, of which the lower six bits count.
type utf8Table [256]uint64

// accept reports whether text is valid. Between parts of partLen bytes, it skips
// ASCII, which is faster.
func (table *utf8Table) accept(text []byte) bool {
	const (
		mask    = 63
		partLen = 256
	)
	text, ok := table.checkMost(text[asciiLen(text):])
	if !ok {
		return false
	}
	s := uint64(utf8Start)
	for {
		if s&mask == utf8Start {
			text = text[asciiLen(text):]
		}
		part := text[:min(len(text), partLen)]
		text = text[len(part):]
		for ; len(part) >= 8; part = part[8:] {
			p := (*[8]byte)(part)
			s = table[p[0]] >> (s & mask)
			s = table[p[1]] >> (s & mask)
			s = table[p[2]] >> (s & mask)
			s = table[p[3]] >> (s & mask)
			s = table[p[4]] >> (s & mask)
			s = table[p[5]] >> (s & mask)
			s = table[p[6]] >> (s & mask)
			s = table[p[7]] >> (s & mask)
		}
		for _, c := range part {
			s = table[c] >> (s & mask)
		}
		if len(text) == 0 || s&mask == 0 {
			return s&mask == utf8Start
		}
	}
}

// asciiLen returns the length of a part at the start of text that is ASCII. The rest
// is shorter than 32 bytes or has other characters near its start.
func asciiLen(text []byte) int {
	n := 0
	for ; len(text)-n >= 32; n += 32 {
		part := text[n : n+32]
		if (binary.LittleEndian.Uint64(part)|binary.LittleEndian.Uint64(part[8:])|
			binary.LittleEndian.Uint64(part[16:])|binary.LittleEndian.Uint64(part[24:]))&highBits != 0 {
			break
		}
	}
	return n
}

// The states of a utf8Table. Zero is the final state after invalid text.
const (
	utf8Start = 6 * (1 + iota) // between two characters
	utf8Last                   // one more byte follows, from 0x80 to 0xbf
	utf8Two                    // two more
	utf8Three                  // three more
	utf8E0                     // two more, the first from 0xa0: others are overlong encodings
	utf8ED                     // two more, the first to 0x9f: others are surrogates
	utf8F0                     // three more, the first from 0x90: others are overlong encodings
	utf8F4                     // three more, the first to 0x8f: others are above U+10FFFF
	utf8C2                     // one more, from 0xa0: others are control characters
)

// utf8Steps accepts all text, and printableSteps only text without the control
// characters U+0080 to U+009F.
var (
	utf8Steps      = newUTF8Table(utf8Last)
	printableSteps = newUTF8Table(utf8C2)
)

// newUTF8Table returns an automaton that is in state afterC2 after the byte 0xc2.
func newUTF8Table(afterC2 uint64) (table utf8Table) {
	for _, r := range []struct {
		from        uint64
		first, last int
		to          uint64
	}{
		{utf8Start, 0x00, 0x7f, utf8Start},
		{utf8Start, 0xc2, 0xc2, afterC2},
		{utf8Start, 0xc3, 0xdf, utf8Last},
		{utf8Start, 0xe0, 0xe0, utf8E0},
		{utf8Start, 0xe1, 0xec, utf8Two},
		{utf8Start, 0xed, 0xed, utf8ED},
		{utf8Start, 0xee, 0xef, utf8Two},
		{utf8Start, 0xf0, 0xf0, utf8F0},
		{utf8Start, 0xf1, 0xf3, utf8Three},
		{utf8Start, 0xf4, 0xf4, utf8F4},
		{utf8Last, 0x80, 0xbf, utf8Start},
		{utf8Two, 0x80, 0xbf, utf8Last},
		{utf8Three, 0x80, 0xbf, utf8Two},
		{utf8E0, 0xa0, 0xbf, utf8Last},
		{utf8ED, 0x80, 0x9f, utf8Last},
		{utf8F0, 0x90, 0xbf, utf8Two},
		{utf8F4, 0x80, 0x8f, utf8Two},
		{utf8C2, 0xa0, 0xbf, utf8Start},
	} {
		for b := r.first; b <= r.last; b++ {
			table[b] |= r.to << r.from
		}
	}
	return table
}
