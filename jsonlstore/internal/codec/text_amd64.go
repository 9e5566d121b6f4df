package codec

import "golang.org/x/sys/cpu"

// hasVectors reports whether the CPU has the instructions in text_amd64.s, which all
// have since about 2009.
var hasVectors = cpu.X86.HasSSSE3 && cpu.X86.HasPOPCNT

// vectorLen is the number of bytes that escapeBlocks and checkBlocks process at a time.
const vectorLen = 16

type vector [vectorLen]byte

func vectorOf(b byte) (v vector) {
	for i := range v {
		v[i] = b
	}
	return v
}

// escapeBlocks is like escapeText, without a limit for the number of escapes. The text
// has blocks*vectorLen bytes.
//
//go:noescape
func escapeBlocks(out, text *byte, blocks int, t *escapeTables) (size int)

type escapeTables struct {
	quote, backslash, lastControl, from10, letters vector

	// spaces has a vector for each bitmap of eight characters. It contains the indexes of
	// the characters, with the index 8 before those that need a backslash.
	spaces [256]vector
}

var escapes = newEscapeTables()

func newEscapeTables() (t escapeTables) {
	t.quote, t.backslash, t.lastControl, t.from10 = vectorOf('"'), vectorOf('\\'), vectorOf(0x1f), vectorOf(0x70)
	copy(t.letters[:], textEscapes[:])
	for bitmap := range t.spaces {
		order := t.spaces[bitmap][:0]
		for i := range 8 {
			if bitmap>>i&1 == 1 {
				order = append(order, 8)
			}
			order = append(order, byte(i))
		}
	}
	return t
}

// escapeText writes text to out with escapes, and returns the length of the result. It
// returns 0 if there are too many escapes, or a control character that has none. out has
// room for the line of the text.
func escapeText(out, text []byte) int {
	if !hasVectors {
		return escapeTextInGo(out, text)
	}
	// Limits are checked after each part. Binary data is usually detected in the first.
	const partLen = 256
	limit := maxEscapes(len(text))
	n, i := 0, 0
	for blocks := 1; len(text)-i >= vectorLen; blocks = partLen / vectorLen {
		blocks = min(blocks, (len(text)-i)/vectorLen)
		size := escapeBlocks(&out[n], &text[i], blocks, &escapes)
		n += size
		i += blocks * vectorLen
		if size == 0 || n-i > limit {
			return 0
		}
	}
	if i < len(text) {
		last := vectorOf(' ')
		blanks := vectorLen - copy(last[:], text[i:])
		size := escapeBlocks(&out[n], &last[0], 1, &escapes)
		n += size - blanks
		if size == 0 || n-len(text) > limit {
			return 0
		}
	}
	return n
}

// unescapeBlocks decodes the text of a JSON string. It returns the length of the result,
// and how much of text it decoded. It stops near everything that escapeText does
// not write.
//
//go:noescape
func unescapeBlocks(out, text *byte, blocks int, t *unescapeTables) (size, used int)

type unescapeTables struct {
	quote, backslash, before60, controls, letters, bit, half vector

	// rest has the indexes of the characters without a bit in a bitmap of eight.
	rest [256][8]byte
}

var unescapes = newUnescapeTables()

func newUnescapeTables() (t unescapeTables) {
	t.quote, t.backslash, t.before60, t.letters = vectorOf('"'), vectorOf('\\'), vectorOf(0xa0), vectorOf('n')
	for _, c := range []byte("\n\r\t") {
		letter := textEscapes[c]
		t.controls[letter&15], t.letters[c] = c, letter
	}
	for i := range vectorLen {
		t.bit[i], t.half[i] = 1<<(i%8), byte(i/8)
	}
	for bitmap := range t.rest {
		order := t.rest[bitmap][:0]
		for i := range 8 {
			if bitmap>>i&1 == 0 {
				order = append(order, byte(i))
			}
		}
	}
	return t
}

// unescapeMost decodes text up to where decodeText must continue. out is as long as text.
func unescapeMost(out, text []byte) (size, used int) {
	if !hasVectors || len(text) < vectorLen {
		return 0, 0
	}
	return unescapeBlocks(&out[0], &text[0], len(text)/vectorLen, &unescapes)
}

// checkBlocks reports whether text has no error, except that a character may be
// incomplete at the end. It uses the method of Keiser and Lemire, "Validating UTF-8 In
// Less Than One Instruction Per Byte".
//
//go:noescape
func checkBlocks(text *byte, blocks int, t *utf8Vectors) (ok bool)

// Faults in two consecutive bytes. There is a fault if its bit is set in firstHigh and
// firstLow for the first byte, and in secondHigh for the second.
const (
	tooShort   = 1 << iota // a character ends before its last byte
	tooLong                // ASCII is followed by a byte from 0x80 to 0xbf
	overlong3              // a character of three bytes that needs fewer
	tooLarge               // a character from U+110000 on
	surrogate              // U+D800 to U+DFFF
	overlong2              // a character of two bytes that needs one
	tooLarge10             // like tooLarge, from U+140000 on; or of four bytes that needs fewer
	twoLater               // no fault by itself: both bytes are from 0x80 to 0xbf
)

type utf8Vectors struct {
	firstHigh, firstLow, secondHigh    vector // the faults for each upper or lower half of a byte
	low4, from3, from4, c2, minAfterC2 vector
}

// newUTF8Vectors returns the tables for text in which minAfterC2 is the lowest byte
// after 0xc2.
func newUTF8Vectors(minAfterC2 byte) *utf8Vectors {
	v := &utf8Vectors{
		low4: vectorOf(0x0f), from3: vectorOf(0xe0 - 0x80), from4: vectorOf(0xf0 - 0x80),
		c2: vectorOf(0xc2), minAfterC2: vectorOf(minAfterC2),
	}
	for half := range vectorLen {
		first, second := &v.firstHigh[half], &v.secondHigh[half]
		switch {
		case half < 0x8:
			*first, *second = tooLong, tooShort
		case half < 0xc:
			*first, *second = twoLater, tooLong|overlong2|twoLater
		default:
			*first, *second = tooShort, tooShort
		}
		v.firstLow[half] = tooShort | tooLong | twoLater
		if half >= 0x4 {
			v.firstLow[half] |= tooLarge
		}
		if half >= 0x5 {
			v.firstLow[half] |= tooLarge10
		}
	}
	v.firstHigh[0xc] |= overlong2
	v.firstHigh[0xe] |= overlong3 | surrogate
	v.firstHigh[0xf] |= tooLarge | tooLarge10
	v.firstLow[0x0] |= overlong3 | overlong2 | tooLarge10
	v.firstLow[0x1] |= overlong2
	v.firstLow[0xd] |= surrogate
	v.secondHigh[0x8] |= overlong3 | tooLarge10
	v.secondHigh[0x9] |= overlong3 | tooLarge
	v.secondHigh[0xa] |= surrogate | tooLarge
	v.secondHigh[0xb] |= surrogate | tooLarge
	return v
}

var (
	utf8Blocks      = newUTF8Vectors(0x80)
	printableBlocks = newUTF8Vectors(0xa0)
)

// checkMost checks the text except for a short rest. Text and rest start between two
// characters.
func (table *utf8Table) checkMost(text []byte) (rest []byte, ok bool) {
	vectors := utf8Blocks
	if table == &printableSteps {
		vectors = printableBlocks
	}
	const partLen = 512
	for hasVectors && len(text) >= vectorLen {
		blocks := min(len(text), partLen) / vectorLen
		if !checkBlocks(&text[0], blocks, vectors) {
			return nil, false
		}
		// The last character of the part may continue after it.
		n := blocks * vectorLen
		for i := n - 1; i >= n-3; i-- {
			if text[i] >= 0xc0 {
				n = i
				break
			}
		}
		text = text[n:]
		text = text[asciiLen(text):]
	}
	return text, true
}
