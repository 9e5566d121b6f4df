package codec

import (
	"encoding/binary"
	"math/bits"
)

// maxCompactDepth is the maximum nesting of a payload that is written as JSON.
// IsCompactJSON needs one bit per level.
const maxCompactDepth = 64

// IsCompactJSON reports whether data is one JSON value in UTF-8, without white
// space between tokens and with at most maxCompactDepth levels. It does not
// allocate.
//
// Most of its time is lost to branches that the CPU cannot predict. So it has none
// for the length of a short value. Each label has code of its own, which makes the
// remaining branches more regular.
func IsCompactJSON(data []byte) bool {
	var (
		i       int
		c       byte
		depth   int
		objects uint64 // bit 0 is set if the innermost open container is an object, bit 1 for the one around it
	)
	goto value

key:
	if i >= len(data) || data[i] != '"' {
		return false
	}
	// Keys are short and often repeated, so the CPU predicts the branch for their length.
	// With a constant in each branch, it reads the value before it knows the length.
	i++
	if len(data)-i >= 16 {
		switch bits.TrailingZeros64(special(word(data, i))) / 8 {
		case 1:
			i += 1
		case 2:
			i += 2
		case 3:
			i += 3
		case 4:
			i += 4
		case 5:
			i += 5
		case 6:
			i += 6
		case 7:
			i += 7
		}
		if data[i] == '"' && data[i+1] == ':' {
			i += 2
			goto value
		}
	}
	if i = stringEnd(data, i); i < 0 || i >= len(data) || data[i] != ':' {
		return false
	}
	i++

value:
	if i >= len(data) {
		return false
	}
	switch c = data[i]; {
	case c == '"':
		i++
		if len(data)-i >= 8 {
			marks := special(word(data, i))
			i += bits.TrailingZeros64(marks) / 8
			if marks != 0 && data[i] == '"' {
				i++
				goto end
			}
		}
		i = longStringEnd(data, i)
	case c-'0' <= 9 && len(data)-i > 8:
		others := notDigits(word(data, i))
		n := bits.TrailingZeros64(others) / 8
		if n > 1 && c == '0' {
			return false
		}
		if data[i+n] == '.' {
			others &= others - 1
			fraction := n + 1
			n = bits.TrailingZeros64(others) / 8
			if n == fraction && others != 0 {
				return false
			}
		}
		if others != 0 && data[i+n]|' ' != 'e' {
			i += n
			goto end
		}
		i = scalarEnd(data, i)
	case c&^('t'^'f') == 't'&'f' && len(data)-i >= 8: // 't' or 'f'
		i = boolEnd(data, i)
	case c == '{' || c == '[':
		if depth == maxCompactDepth {
			return false
		}
		depth++
		objects = objects<<1 | uint64(c>>5&1) // '{' is '[' with this bit
		i++
		if i < len(data) && data[i] == c+2 { // '}' or ']': the container is empty
			break
		}
		if c == '{' {
			goto key
		}
		i = skipSmallNumbers(data, i)
		goto value
	default:
		i = scalarEnd(data, i)
	}
	if i < 0 {
		return false
	}

end: // A value ended before i, or an empty container ends at i.
	if depth == 0 {
		return i == len(data) && isUTF8(data)
	}
	if i >= len(data) {
		return false
	}
	c = data[i]
	i++
	if c == ',' {
		if objects&1 == 1 {
			goto key
		}
		goto value
	}
	if c != ']'+byte(objects&1)*('}'-']') {
		return false
	}
	depth--
	objects >>= 1
	goto end
}

// Constants for processing eight bytes at a time, with the first in the lowest byte.
const (
	lowBits  = 0x0101010101010101
	highBits = 0x8080808080808080
)

// word returns the eight bytes from i on. Without the capacity in the slice, the load
// would wait for calculations that avoid a pointer to the end of text.
func word(text []byte, i int) uint64 {
	return binary.LittleEndian.Uint64(text[i : i+8 : i+8])
}

// special sets the highest bit of every byte of w that is a quote, a backslash or a
// control character below U+0020. Only the lowest mark is reliable.
func special(w uint64) uint64 {
	// A quote is the only character from U+0020 on that is below 0x21 after '"'^' ' is
	// flipped.
	others, backslash := w^lowBits*('"'^' '), w^lowBits*'\\'
	return ((others - lowBits*0x21) | (backslash - lowBits)) &^ w & highBits
}

// stringEnd returns the position after the closing quote of the JSON string whose
// text starts at i, or -1 if it is invalid. It does not check UTF-8.
func stringEnd(data []byte, i int) int {
	if len(data)-i >= 8 {
		marks := special(word(data, i))
		i += bits.TrailingZeros64(marks) / 8
		if marks != 0 && data[i] == '"' {
			return i + 1
		}
	}
	return longStringEnd(data, i)
}

func longStringEnd(data []byte, i int) int {
	for i < len(data) {
		if len(data)-i >= 8 {
			marks := special(word(data, i))
			if marks == 0 {
				i += 8
				continue
			}
			i += bits.TrailingZeros64(marks) / 8
		}
		switch c := data[i]; {
		case c == '"':
			return i + 1
		case c == '\\':
			n := escapeLen(data[i:])
			if n == 0 {
				return -1
			}
			i = skipEscapes(data, i+n)
		case c < ' ':
			return -1
		default:
			i++
		}
	}
	return -1
}

// escapeLen returns the length of the escape sequence at the start of text, or 0 if
// it is invalid.
func escapeLen(text []byte) int {
	if len(text) < 2 {
		return 0
	}
	switch text[1] {
	case '"', '\\', '/', 'b', 'f', 'n', 'r', 't':
		return 2
	case 'u':
		if len(text) < 6 {
			return 0
		}
		for _, c := range text[2:6] {
			if c-'0' > 9 && (c|' ')-'a' > 5 {
				return 0
			}
		}
		return 6
	}
	return 0
}

// scalarEnd returns the position after the number, true, false or null at i, or -1.
func scalarEnd(data []byte, i int) int {
	switch data[i] {
	case 't':
		return wordEnd(data, i, "true")
	case 'f':
		return wordEnd(data, i, "false")
	case 'n':
		return wordEnd(data, i, "null")
	case '-':
		i++
	}
	whole := digitsEnd(data, i)
	if whole == i || data[i] == '0' && whole > i+1 {
		return -1
	}
	if whole == len(data) || data[whole] != '.' && data[whole]|' ' != 'e' {
		return whole
	}
	i = whole
	if data[i] == '.' {
		fraction := digitsEnd(data, i+1)
		if fraction == i+1 {
			return -1
		}
		i = fraction
	}
	if i < len(data) && data[i]|' ' == 'e' {
		i++
		if i < len(data) && (data[i] == '+' || data[i] == '-') {
			i++
		}
		exponent := digitsEnd(data, i)
		if exponent == i {
			return -1
		}
		i = exponent
	}
	return i
}

// boolEnd is like scalarEnd for true and false, followed by enough data. It does not
// branch on which it is.
func boolEnd(data []byte, i int) int {
	const (
		isTrue = 't' | 'r'<<8 | 'u'<<16 | 'e'<<24
		isAlse = 'a' | 'l'<<8 | 's'<<16 | 'e'<<24
	)
	w := word(data, i)
	notF := w&0xff ^ 'f'
	if (w&(1<<32-1)^isTrue)*(w>>8&(1<<32-1)^isAlse|notF) != 0 {
		return -1
	}
	return i + 5 - int(notF>>1&1)
}

// notDigits sets the highest bit of every byte of w that is not a digit.
func notDigits(w uint64) uint64 {
	digits := w ^ lowBits*'0' // digits become 0 to 9
	return (digits&^highBits + lowBits*(0x80-10) | digits) & highBits
}

func wordEnd(data []byte, i int, word string) int {
	if len(data)-i < len(word) || string(data[i:i+len(word)]) != word {
		return -1
	}
	return i + len(word)
}

func digitsEnd(data []byte, i int) int {
	for i < len(data) && data[i]-'0' <= 9 {
		i++
	}
	return i
}

// skipSmallNumbers skips numbers with up to three digits and a comma, and returns
// the start of the next value. Byte slices are often encoded as such arrays. It
// processes two numbers at a time without branches that depend on the number of
// digits, because the CPU cannot predict these.
func skipSmallNumbers(data []byte, i int) int {
	for len(data)-i >= 8 {
		w := word(data, i)
		others := notDigits(w)
		first := bits.TrailingZeros64(others) / 8
		second := bits.TrailingZeros64(others&(others-1)) / 8
		if second == 8 || first == 0 || second == first+1 ||
			byte(w>>(8*first)) != ',' || byte(w>>(8*second)) != ',' {
			break
		}
		if first > 1 && byte(w) == '0' || second > first+2 && byte(w>>(8*first+8)) == '0' {
			break // a leading zero
		}
		i += second + 1
	}
	return i
}
