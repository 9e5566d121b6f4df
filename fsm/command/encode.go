package command

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strconv"
	"unicode/utf8"
)

// Encode returns the canonical encoding of c in a new slice. Its errors are those of
// Append.
func Encode(c Command) ([]byte, error) {
	var room []byte
	if w, is := c.(KvWrite); is && len(w.Key)+len(w.Value) <= MaxDataLen { // one allocation for the most frequent
		room = make([]byte, 0, len(`{"KvWrite":{"key":[],"value":null}}`)+4*(len(w.Key)+len(w.Value)))
	}
	data, err := Append(room, c)
	if err != nil {
		return nil, err
	}
	return data, nil
}

// Append appends the canonical encoding of c to dst and returns the extended slice.
// It returns an error and an unchanged dst for text that is not UTF-8, a delete with a
// value, a type that is not a command, or an encoding longer than MaxCommandLen.
func Append(dst []byte, c Command) ([]byte, error) {
	if err := check(c); err != nil {
		return dst, err
	}
	out := appendCommand(dst, c)
	if n := len(out) - len(dst); n > MaxCommandLen {
		return dst, tooLong(n)
	}
	return out, nil
}

func tooLong(n int) error {
	return fmt.Errorf("%w: %w: %d bytes, at most %d are possible: write less data at a time",
		ErrMalformed, ErrTooLong, n, MaxCommandLen)
}

// check rejects a command that has no encoding or certainly a too long one, before
// anything is written.
func check(c Command) error {
	var texts [2]string
	switch c := c.(type) {
	case Noop, RemoveNode, AssignShard, TransferShard:
		return nil
	case AddNode:
		texts[0] = c.Address
	case UpdateConfig:
		texts = [2]string{c.Key, c.Value}
	case KvWrite:
		if c.Delete && len(c.Value) > 0 {
			return fmt.Errorf("%w: a KvWrite that deletes must not have a value", ErrMalformed)
		}
		// Every byte takes at least one digit and, except for the last, a comma.
		if n := len(c.Key) + len(c.Value); n > MaxCommandLen/2 {
			return tooLong(2 * n)
		}
		return nil
	case KvBatch:
		return c.check()
	default:
		if !slices.ContainsFunc(kinds, func(k kind) bool { return k.is(c) }) {
			return fmt.Errorf("%w: %T is not a command", ErrMalformed, c)
		}
		_, err := Decode(appendCommand(nil, c)) // so a row needs no case here
		return err
	}
	if n := len(texts[0]) + len(texts[1]); n > MaxCommandLen {
		return tooLong(n)
	}
	for _, s := range texts {
		if !utf8.ValidString(s) {
			return fmt.Errorf("%w: text in %s is not UTF-8", ErrMalformed, c.Name())
		}
	}
	return nil
}

func appendCommand(dst []byte, c Command) []byte {
	k := kindOf(c.Name())
	if k.write == nil { // it has no fields
		return appendString(dst, k.name)
	}
	dst = append(append(append(dst, `{"`...), k.name...), `":{`...)
	return append(k.write(dst, c), `}}`...)
}

func appendUint(dst []byte, before string, n uint64) []byte {
	return strconv.AppendUint(append(dst, before...), n, 10)
}

// appendString appends valid UTF-8 as a canonical JSON string.
func appendString(dst []byte, s string) []byte {
	dst = append(dst, '"')
	from := 0
	for i := 0; i < len(s); i++ {
		short := shortEscape(s[i])
		if short == 0 && s[i] >= ' ' {
			continue
		}
		dst = append(dst, s[from:i]...)
		if short != 0 {
			dst = append(dst, '\\', short)
		} else {
			dst = append(dst, '\\', 'u', '0', '0', hexDigit(s[i]>>4), hexDigit(s[i]&0xf))
		}
		from = i + 1
	}
	return append(append(dst, s[from:]...), '"')
}

// shortEscape returns the character after the backslash for bytes whose canonical
// escape has two characters, and 0 for all others.
func shortEscape(b byte) byte {
	switch b {
	case '"', '\\':
		return b
	case '\b':
		return 'b'
	case '\t':
		return 't'
	case '\n':
		return 'n'
	case '\f':
		return 'f'
	case '\r':
		return 'r'
	}
	return 0
}

func hexDigit(n byte) byte { return "0123456789abcdef"[n] }

// decimals has the text of every byte with a comma behind it, in little endian, and its length.
var decimals = func() (all [math.MaxUint8 + 1]struct {
	text   uint32
	length int
}) {
	for b := range all {
		text := make([]byte, 4)
		all[b].length = copy(text, strconv.Itoa(b)+",")
		all[b].text = binary.LittleEndian.Uint32(text)
	}
	return all
}()

func appendBytes(dst, data []byte) []byte {
	if len(data) == 0 {
		return append(dst, `[]`...)
	}
	dst = append(slices.Grow(dst, 4*len(data)+1), '[')
	for _, b := range data {
		d := &decimals[b]
		dst = binary.LittleEndian.AppendUint32(dst, d.text)
		dst = dst[:len(dst)-4+d.length]
	}
	dst[len(dst)-1] = ']' // instead of the last comma
	return dst
}
