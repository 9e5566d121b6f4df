package codec

import (
	"bytes"
	"hash/crc32"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/logstore"
)

// parseWritten decodes a line written by AppendLine: the same order of fields, no
// white space, and a valid checksum. For every other line, valid or not, ok is
// false, and parseAny must decide. Both return the same result for the lines
// that parseWritten accepts, except that parseWritten does not check the JSON in
// the command, because the checksum covers it. See commandLen for the end of a text.
// It does not allocate.
func parseWritten(text []byte) (p Line, ok bool) {
	if n := len(text); n > 0 && text[n-1] == '\n' {
		text = text[:n-1]
	}
	body := len(text) - crcTailLen
	if body < 0 || string(text[body:body+len(crcField)]) != crcField || string(text[len(text)-2:]) != `"}` {
		return p, false
	}
	sum, ok := ParseSum(text[body+len(crcField) : body+len(crcField)+CrcDigits])
	if !ok || crc32.Checksum(text[:body], Castagnoli) != sum {
		return p, false
	}
	p.Summed = true
	e := eater{text[:body]}
	if !e.number(`{"index":`, &p.Index) || !e.number(`,"term":`, &p.Term) || !e.literal(`,"command":`) ||
		p.Index == 0 || p.Index > logstore.MaxIndex {
		return p, false
	}
	n := commandLen(e.rest)
	if n == 0 {
		return p, false
	}
	p.command, e.rest = e.rest[:n], e.rest[n:]
	var word []byte
	if e.text(encodingField, &word) {
		if p.encoding, ok = parseEncodingWord(inner(word)); !ok {
			return p, false
		}
	} else if e.text(`,"type":`, &word) {
		if p.typ, ok = parseTypeWord(inner(word)); !ok {
			return p, false
		}
		if p.typed = true; string(p.command) != noCommand {
			return p, false
		}
		e.text(`,"data":`, &p.data)
	}
	e.text(`,"ext":`, &p.ext)
	e.text(`,"at":`, &p.at)
	e.number(`,"commit":`, &p.Commit)
	e.number(`,"batch":`, &p.Batch)
	return p, len(e.rest) == 0 && (p.Batch == 0 || p.Batch < p.Index)
}

// eater consumes a line from the start. A method that returns false consumes
// nothing.
type eater struct{ rest []byte }

func (e *eater) literal(s string) bool {
	if len(e.rest) < len(s) || string(e.rest[:len(s)]) != s {
		return false
	}
	e.rest = e.rest[len(s):]
	return true
}

// number consumes a field with an integer without leading zeros.
func (e *eater) number(field string, to *uint64) bool {
	before := e.rest
	if !e.literal(field) {
		return false
	}
	n := 0
	for n < len(e.rest) && e.rest[n]-'0' <= 9 {
		n++
	}
	val, err := ParseUint(e.rest[:n])
	if err != nil || (n > 1 && e.rest[0] == '0') {
		e.rest = before
		return false
	}
	*to, e.rest = val, e.rest[n:]
	return true
}

// text consumes a field with a string of printable ASCII without escapes, including
// its quotes.
func (e *eater) text(field string, to *[]byte) bool {
	if len(e.rest) <= len(field) || string(e.rest[:len(field)]) != field || e.rest[len(field)] != '"' {
		return false
	}
	value := e.rest[len(field):]
	n := bytes.IndexByte(value[1:], '"')
	if n < 0 || !simple(value[1:1+n]) {
		return false
	}
	*to, e.rest = value[:n+2], value[n+2:]
	return true
}

// simple reports whether a string has no escapes. It does not check long strings,
// which are base64, because the decoder checks them.
func simple(text []byte) bool {
	if len(text) > maxSimple {
		return true
	}
	for _, c := range text {
		if c < ' ' || c > '~' || c == '\\' {
			return false
		}
	}
	return true
}

const maxSimple = 48

// commandLen returns the length of the JSON value at the start of text, or 0 if
// parseAny must find it. No field after "command" contains an array or
// object, so the last bracket in text ends the command, and the payload need not be
// parsed. For a long text, the result is right if decodeText accepts the command.
func commandLen(text []byte) int {
	if len(text) == 0 {
		return 0
	}
	switch text[0] {
	case '{', '[':
		return bytes.LastIndexByte(text, text[0]+2) + 1 // '{'+2 is '}', '['+2 is ']'
	case '"':
		if tail := len(text) - maxTextTail; tail > maxTextTail {
			if n := bytes.Index(text[tail:], []byte(textTail)); n >= 0 {
				return tail + n + 1
			}
		}
		for n, escaped := 1, 0; ; n++ {
			quote := bytes.IndexByte(text[n:], '"')
			if quote < 0 {
				return 0
			}
			n += quote
			if !isEscaped(text, n) {
				return n + 1
			}
			if escaped++; escaped == manyQuotes {
				if end := textLen(text); end > n {
					return end
				}
			}
		}
	}
	return max(0, scalarEnd(text, 0))
}

// textTail follows a text in a line. The text cannot contain it, because it has
// quotes without a backslash. Unless the entry has extensions, it is in the last
// maxTextTail bytes before the checksum.
const (
	textTail    = `"` + encodingField + `"text"`
	maxTextTail = 128
)

// manyQuotes is the number of escaped quotes from which it is faster to find the end of a text from behind.
const manyQuotes = 8

// textLen returns the length of the text that a line continues with, or 0 if the command is no text. It steps back
// over the fields after the command, whose values have no commas.
func textLen(rest []byte) int {
	const fields = 5 // encoding, ext, at, commit, batch
	for range fields {
		comma := bytes.LastIndexByte(rest, ',')
		if comma < 1 {
			break
		}
		if string(rest[comma-1:]) == textTail {
			return comma
		}
		rest = rest[:comma]
	}
	return 0
}

// isEscaped reports whether text[at] follows an odd number of backslashes.
func isEscaped(text []byte, at int) bool {
	n := at
	for text[n-1] == '\\' {
		n--
	}
	return (at-n)%2 == 1
}

// entry decodes the entry of a line accepted by parseWritten, as fill does, but
// allocates only its bytes. If ok is false, fill must decide.
func (p *Line) entry(log *raft.Log) (ok bool) {
	l := raft.Log{Index: p.Index, Term: p.Term, Type: p.typ}
	switch {
	case !p.typed:
		if l.Data, ok = decodePayload(p.command, p.encoding); !ok {
			return false
		}
	case p.data != nil:
		if l.Data, ok = decodeBase64(inner(p.data)); !ok {
			return false
		}
	}
	if p.ext != nil {
		if l.Extensions, ok = decodeBase64(inner(p.ext)); !ok {
			return false
		}
	}
	if p.at != nil {
		if l.AppendedAt, ok = quickTime(p.at); !ok {
			var err error
			if l.AppendedAt, err = parseTime(p.at); err != nil || len(p.at) > maxSimple {
				return false
			}
		}
	}
	*log = l
	return true
}

// inner returns the text between the quotes.
func inner(value []byte) []byte { return value[1 : len(value)-1] }

// quickTime parses a time such as 2006-01-02T15:04:05.999999999Z without trailing
// zeros, which is how current times are written.
func quickTime(value []byte) (time.Time, bool) {
	const front = `"2006-01-02T15:04:05`
	n := len(value) - len(`Z"`)
	if n < len(front) || string(value[n:]) != `Z"` ||
		value[5] != '-' || value[8] != '-' || value[11] != 'T' || value[14] != ':' || value[17] != ':' {
		return time.Time{}, false
	}
	num := func(from, to int) int {
		v := 0
		for _, c := range value[from:to] {
			if c-'0' > 9 {
				return -1
			}
			v = v*10 + int(c-'0')
		}
		return v
	}
	year, month, day := num(1, 5), num(6, 8), num(9, 11)
	hour, minute, sec := num(12, 14), num(15, 17), num(18, 20)
	if year < 0 || month < 1 || month > 12 || day < 1 || day > daysIn(year, month) || hour < 0 || hour > 23 ||
		minute < 0 || minute > 59 || sec < 0 || sec > 59 {
		return time.Time{}, false
	}
	nsec := 0
	if n > len(front) {
		digits := n - len(front) - 1
		if value[len(front)] != '.' || digits < 1 || digits > 9 || value[n-1] == '0' {
			return time.Time{}, false
		}
		if nsec = num(len(front)+1, n); nsec < 0 {
			return time.Time{}, false
		}
		for range 9 - digits {
			nsec *= 10
		}
	}
	return time.Date(year, time.Month(month), day, hour, minute, sec, nsec, time.UTC), true
}

var monthDays = [...]int{31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31}

// daysIn returns the number of days in a month from 1 to 12.
func daysIn(year, month int) int {
	if month == 2 && year%4 == 0 && (year%100 != 0 || year%400 == 0) {
		return 29
	}
	return monthDays[month-1]
}
