package codec

import (
	"encoding/binary"
	"math/bits"
)

// Text with many escapes is processed in blocks. A bitmap of the bytes that matter
// costs the same for every text, while a search for the next one ends in a branch
// that the CPU cannot predict.
//
// A block is the first half of an array. Copies of constant length are fast, so the
// functions copy more than needed, also from the second half, and overwrite the
// surplus later. The masks of indexes never change them, but spare bounds checks.
const blockLen = 64

// specials returns a bitmap of the quotes, the backslashes and the control
// characters below U+0020. Bit i is for text[i].
func specials(text *[blockLen]byte) uint64 {
	return ^(plainBits(text[0:8]) | plainBits(text[8:16])<<8 |
		plainBits(text[16:24])<<16 | plainBits(text[24:32])<<24 |
		plainBits(text[32:40])<<32 | plainBits(text[40:48])<<40 |
		plainBits(text[48:56])<<48 | plainBits(text[56:64])<<56)
}

// plainBits returns a bitmap of those of the first eight bytes that are not special.
// It is like the function special, but all bits are reliable.
func plainBits(text []byte) uint64 {
	const (
		low7   = lowBits * 0x7f // the sum of two such bytes does not carry into the next
		gather = 1 | 1<<7 | 1<<14 | 1<<21 | 1<<28 | 1<<35 | 1<<42 | 1<<49
	)
	w := binary.LittleEndian.Uint64(text)
	others := w&low7 ^ lowBits*('"'^' ') + lowBits*(0x80-0x21)
	backslash := w&low7 ^ lowBits*'\\' + low7
	return (others&backslash | w) & highBits * gather >> 56 // the highest bit of each byte
}

// escapeBlock writes the first half of text to out, with escapes. It returns the
// length of the result, or 0 if there is a control character without an escape.
func escapeBlock(out *[4 * blockLen]byte, text *[2 * blockLen]byte) int {
	marks := specials((*[blockLen]byte)(text[:]))
	n, from := 0, 0 // what was written, and how much of text that is
	for ; marks != 0; marks &= marks - 1 {
		at := bits.TrailingZeros64(marks) & 63
		e := textEscapes[text[at]]
		if e == 0 {
			return 0
		}
		copy32(out[n&127:], text[from&63:])
		if at-from > 32 {
			copy32(out[n&127+32:], text[from&63+32:])
		}
		n += at - from
		out[n&127] = '\\'
		out[n&127+1] = e
		n += 2
		from = at + 1
	}
	if from < blockLen {
		copy32(out[n&127:], text[from&63:])
		copy32(out[n&127+32:], text[from&63+32:])
		n += blockLen - from
	}
	return n
}

// unescapeBlock decodes the first half of text to out. It returns the length of the
// result, and how much of text it decoded. It stops before a special character that
// does not start an escape in textUnescapes. The last escape may end after the block.
func unescapeBlock(out, text *[2 * blockLen]byte) (n, used int) {
	marks := specials((*[blockLen]byte)(text[:]))
	for marks != 0 {
		at := bits.TrailingZeros64(marks) & 63
		copy32(out[n&63:], text[used&63:])
		if at-used > 32 {
			copy32(out[n&63+32:], text[used&63+32:])
		}
		n += at - used
		c := textUnescapes[text[at+1]]
		if c == 0 || text[at] != '\\' {
			return n, at
		}
		out[n&63] = c
		n++
		used = at + 2
		marks &^= 3 << at // the escaped character may be a quote or a backslash
	}
	if used < blockLen {
		copy32(out[n&63:], text[used&63:])
		copy32(out[n&63+32:], text[used&63+32:])
		n += blockLen - used
		used = blockLen
	}
	return n, used
}

// copy32 copies 32 bytes. Unlike copy, it is inlined.
func copy32(dst, src []byte) {
	*(*[16]byte)(dst) = *(*[16]byte)(src)
	*(*[16]byte)(dst[16:]) = *(*[16]byte)(src[16:])
}

// skipEscapes returns a position in the text of a JSON string up to which there are
// only escapes of textUnescapes and characters that need none. It may return less
// than possible.
func skipEscapes(text []byte, i int) int {
	for ; len(text)-i > blockLen; i += blockLen {
		marks := specials((*[blockLen]byte)(text[i:]))
		for marks != 0 {
			at := bits.TrailingZeros64(marks)
			if text[i+at] != '\\' || textUnescapes[text[i+at+1]] == 0 {
				return i + at
			}
			marks &^= 3 << at
			if at == blockLen-1 {
				i++
			}
		}
	}
	return i
}
