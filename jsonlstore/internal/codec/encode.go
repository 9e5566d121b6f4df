// Package codec encodes and decodes the lines of a log, and the JSON values in them. It does no I/O.
package codec

import (
	"hash/crc32"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/logstore"
)

// Every line ends with `,"crc":"` + 8 hex digits + `"}`.
const (
	crcField   = `,"crc":"`
	CrcDigits  = 8
	crcTailLen = len(crcField) + CrcDigits + len(`"}`)
)

// noCommand is the value of "command" in Raft's own entries. For the AionDB crate,
// which ignores the other fields, it is the command without effect.
const noCommand = `"Noop"`

// typeWords are the values of the field "type". Types without a word are written as
// a number. Commands have no such field, except those with a payload in "data",
// which earlier versions wrote.
var typeWords = [...]string{
	raft.LogCommand:              "command",
	raft.LogNoop:                 "noop",
	raft.LogAddPeerDeprecated:    "add_peer_deprecated",
	raft.LogRemovePeerDeprecated: "remove_peer_deprecated",
	raft.LogBarrier:              "barrier",
	raft.LogConfiguration:        "configuration",
}

func TypeWord(t raft.LogType) string {
	if int(t) < len(typeWords) {
		return typeWords[t]
	}
	return strconv.Itoa(int(t))
}

func parseTypeWord(s []byte) (raft.LogType, bool) {
	for t, word := range typeWords {
		if string(s) == word {
			return raft.LogType(t), true
		}
	}
	n, err := strconv.ParseUint(string(s), 10, 8)
	return raft.LogType(n), err == nil && TypeWord(raft.LogType(n)) == string(s)
}

// Castagnoli is the table of CRC-32C, which CPUs compute in hardware.
var Castagnoli = crc32.MakeTable(crc32.Castagnoli)

// AppendLine appends the line of an entry with its newline. commit is 0 if the line
// has no commit index; batch is 0 for the first entry of a batch.
func AppendLine(dst []byte, l *raft.Log, commit, batch uint64) []byte {
	start := len(dst)
	dst = slices.Grow(dst, maxLineLen(len(l.Data)+len(l.Extensions))) // allocate once, because an entry may be large
	dst = append(dst, `{"index":`...)
	dst = strconv.AppendUint(dst, l.Index, 10)
	dst = append(dst, `,"term":`...)
	dst = strconv.AppendUint(dst, l.Term, 10)
	dst = append(dst, `,"command":`...)
	if l.Type == raft.LogCommand {
		dst = appendPayload(dst, l.Data)
	} else {
		dst = append(dst, noCommand...)
		dst = append(dst, `,"type":"`...)
		dst = append(dst, TypeWord(l.Type)...)
		dst = append(dst, '"')
		dst = appendBytesField(dst, `,"data":"`, l.Data)
	}
	dst = appendBytesField(dst, `,"ext":"`, l.Extensions)
	dst = appendTimeField(dst, l.AppendedAt)
	if commit > 0 {
		dst = append(dst, `,"commit":`...)
		dst = strconv.AppendUint(dst, commit, 10)
	}
	if batch > 0 {
		dst = append(dst, `,"batch":`...)
		dst = strconv.AppendUint(dst, batch, 10)
	}
	return append(AppendCRC(dst, start), '\n')
}

// AppendCRC appends the checksum to the object that starts at start, and closes it.
func AppendCRC(dst []byte, start int) []byte {
	sum := crc32.Checksum(dst[start:], Castagnoli)
	dst = append(dst, `,"crc":"00000000"}`...)
	digits := dst[len(dst)-len(`00000000"}`):]
	for i := range CrcDigits {
		digits[i] = "0123456789abcdef"[sum>>(28-4*i)&15]
	}
	return dst
}

// appendBytesField appends nothing if b is nil, so that nil and empty bytes are
// distinguished.
func appendBytesField(dst []byte, field string, b []byte) []byte {
	if b == nil {
		return dst
	}
	dst = append(dst, field...)
	dst = appendEncoded(dst, b)
	return append(dst, '"')
}

// unixTimePrefix is the prefix of a time in a year that RFC 3339 cannot represent.
const unixTimePrefix = "unix:"

func appendTimeField(dst []byte, t time.Time) []byte {
	if t.IsZero() {
		return dst
	}
	dst = append(dst, `,"at":"`...)
	utc := t.UTC()
	year, month, day := utc.Date()
	if year < 0 || year > 9999 {
		dst = append(dst, unixTimePrefix...)
		dst = strconv.AppendInt(dst, t.Unix(), 10)
		dst = append(dst, '.')
		dst = strconv.AppendInt(dst, int64(t.Nanosecond()), 10)
		return append(dst, '"')
	}
	// This is time.RFC3339Nano, which the standard library formats at a third of the speed.
	const format = "0000-00-00T00:00:00.000000000"
	var text [len(format)]byte
	copy(text[:], format)
	hour, minute, sec := utc.Clock()
	nsec := utc.Nanosecond()
	putPair(text[0:], year/100)
	putPair(text[2:], year%100)
	putPair(text[5:], int(month))
	putPair(text[8:], day)
	putPair(text[11:], hour)
	putPair(text[14:], minute)
	putPair(text[17:], sec)
	text[20] += byte(nsec / 1e8)
	putPair(text[21:], nsec/1e6%100)
	putPair(text[23:], nsec/1e4%100)
	putPair(text[25:], nsec/100%100)
	putPair(text[27:], nsec%100)
	n := len(text)
	for text[n-1] == '0' && n > 20 {
		n--
	}
	if n == 20 {
		n-- // the point
	}
	dst = append(dst, text[:n]...)
	return append(dst, `Z"`...)
}

// putPair writes a number below 100 with two digits.
func putPair(to []byte, n int) {
	tens := n / 10
	to[0], to[1] = '0'+byte(tens), '0'+byte(n-10*tens)
}

// Rules define which lines a store accepts.
type Rules struct {
	MaxEntry int                                              // maximum total size of Data and Extensions in bytes
	Foreign  func(command []byte) (payload []byte, err error) // see WithForeignCommands; nil: none
}

func (r Rules) MaxLen() int { return maxLineLen(r.MaxEntry) }

// maxLineLen bounds the line of an entry with so many bytes in Data and Extensions: base64
// takes four bytes for three, and text and JSON take less.
func maxLineLen(entryBytes int) int { return entryBytes/3*4 + maxLineOverhead }

// maxLineOverhead is room for everything in a line but data and ext, and for the escapes
// of a short text.
const maxLineOverhead = 1024

// CheckSize returns an error if an entry is too large.
func CheckSize(l *raft.Log, maxEntry int) error {
	if size := len(l.Data) + len(l.Extensions); size > maxEntry {
		return &logstore.TooLargeError{
			What:      "entry " + strconv.FormatUint(l.Index, 10),
			SizeBytes: int64(size), Limit: int64(maxEntry),
		}
	}
	return nil
}
