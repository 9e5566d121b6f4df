package codec

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/logstore"
)

// Line contains the fields of a line. Byte slices alias the line.
type Line struct {
	Index, Term uint64
	command     []byte // JSON value
	typ         raft.LogType
	encoding    payloadEncoding // encoding of the payload in command
	typed       bool            // has a type; then the payload, if any, is in data
	data, ext   []byte          // JSON strings in base64; nil if absent
	at          []byte          // JSON string; nil if absent
	Commit      uint64          // 0: none
	Batch       uint64          // first index of the batch; 0: this entry is the first
	Summed      bool            // has a valid crc
}

// ErrChecksum is returned for a complete line with a wrong checksum.
var ErrChecksum = errors.New("the checksum does not match the line")

// Parse decodes a line without its newline. The line must either have a valid crc,
// or no crc and exactly the three fields of the AionDB crate. Otherwise a line
// whose crc field is damaged could pass unchecked. fill checks the payload; parse
// does so only for lines without a crc.
func (r Rules) Parse(text []byte) (Line, error) {
	p, ok := parseWritten(text)
	if ok && (p.encoding != asText || stringEnd(p.command, 1) == len(p.command)) {
		return p, nil
	}
	return r.parseAny(text)
}

// parseAny decodes any line without its newline. A line must have a correct crc, or else
// exactly the three fields of the AionDB crate. Otherwise a line whose crc field is
// damaged could pass unchecked. fill checks payloads, but those without a checksum are
// checked here.
func (r Rules) parseAny(text []byte) (Line, error) {
	text = TrimBlanks(text)
	var p Line
	summed, err := checkCRC(text)
	if !summed && bytes.Contains(text, []byte(`"crc"`)) { // a formatter may have put blanks between the tokens
		compact := Compacted(text)
		if summed, _ = checkCRC(compact); summed {
			text, err = compact, nil
		}
	}
	if err != nil {
		return p, err
	}
	p.Summed = summed
	var seen fieldSet
	err = EachField(text, func(key, value []byte) error { return p.setField(&seen, key, value) })
	switch {
	case err != nil:
		return p, err
	case !seen.has(fieldIndex) || !seen.has(fieldTerm) || !seen.has(fieldCommand):
		return p, errors.New("index, term or command is missing")
	case p.Index == 0 || p.Index > logstore.MaxIndex:
		return p, fmt.Errorf("index %d is out of range", p.Index)
	case seen.has(fieldCRC) != p.Summed:
		return p, ErrChecksum
	case p.Batch >= p.Index && p.Batch != 0:
		return p, fmt.Errorf("batch %d does not start before the entry", p.Batch)
	case !p.typed && p.data != nil:
		return p, errors.New("data without a type")
	case p.typed && p.encoding != asJSON:
		return p, errors.New("both a type and an encoding")
	case !p.Summed && seen&^originalFields != 0:
		return p, errors.New("further fields, but no crc")
	}
	if !p.Summed {
		p.command, err = r.normalize(text, p.command)
	}
	return p, err
}

// normalize returns the payload of a line without a checksum. The AionDB crate
// writes no spaces between tokens. If there are some, they are an unwritten sector,
// which may have contained further fields and the checksum.
func (r Rules) normalize(text, command []byte) (payload []byte, err error) {
	if r.Foreign == nil || !IsCompactJSON(text) {
		return nil, errors.New("the checksum is missing")
	}
	if payload, err = r.Foreign(command); err != nil {
		return nil, fmt.Errorf("there is no checksum, and the command is invalid: %w", err)
	}
	return payload, nil
}

// checkCRC reports whether the line ends in a crc field. It returns an error if the
// checksum is wrong.
func checkCRC(text []byte) (summed bool, err error) {
	body := len(text) - crcTailLen
	if body < 0 || string(text[body:body+len(crcField)]) != crcField {
		return false, nil
	}
	want, ok := ParseSum(text[body+len(crcField) : body+len(crcField)+CrcDigits])
	if !ok || string(text[len(text)-2:]) != `"}` || crc32.Checksum(text[:body], Castagnoli) != want {
		return false, ErrChecksum
	}
	return true, nil
}

type fieldSet uint16

const (
	fieldIndex fieldSet = 1 << iota
	fieldTerm
	fieldCommand
	fieldEncoding
	fieldType
	fieldData
	fieldExt
	fieldAt
	fieldCommit
	fieldBatch
	fieldCRC
	fieldUnknown

	originalFields = fieldIndex | fieldTerm | fieldCommand
)

func (s fieldSet) has(f fieldSet) bool { return s&f != 0 }

func fieldOf(key []byte) fieldSet {
	switch string(key) {
	case "index":
		return fieldIndex
	case "term":
		return fieldTerm
	case "command":
		return fieldCommand
	case "encoding":
		return fieldEncoding
	case "type":
		return fieldType
	case "data":
		return fieldData
	case "ext":
		return fieldExt
	case "at":
		return fieldAt
	case "commit":
		return fieldCommit
	case "batch":
		return fieldBatch
	case "crc":
		return fieldCRC
	}
	return fieldUnknown
}

func (p *Line) setField(seen *fieldSet, key, value []byte) (err error) {
	f := fieldOf(key)
	if seen.has(f) && f != fieldUnknown {
		return fmt.Errorf("duplicate field %q", key)
	}
	*seen |= f
	switch f {
	case fieldIndex:
		p.Index, err = ParseUint(value)
	case fieldTerm:
		p.Term, err = ParseUint(value)
	case fieldCommand:
		p.command = value
	case fieldEncoding:
		word, wordErr := Unquote(value)
		encoding, ok := parseEncodingWord(word)
		if wordErr != nil || !ok {
			return fmt.Errorf("field \"encoding\": unknown encoding %.40q", value)
		}
		p.encoding = encoding
	case fieldType:
		p.typed = true
		word, wordErr := Unquote(value)
		t, ok := parseTypeWord(word)
		if wordErr != nil || !ok {
			return fmt.Errorf("field \"type\": unknown entry type %.40q", value)
		}
		p.typ = t
	case fieldData:
		p.data, err = value, wantString(value)
	case fieldExt:
		p.ext, err = value, wantString(value)
	case fieldAt:
		p.at, err = value, wantString(value)
	case fieldCommit:
		p.Commit, err = ParseUint(value)
	case fieldBatch:
		p.Batch, err = ParseUint(value)
	case fieldUnknown:
		if value[0] == '{' || value[0] == '[' { // commandLen relies on it
			err = errField
		}
	}
	if err != nil {
		return fmt.Errorf("field %q: %w", key, err)
	}
	return nil
}

func wantString(value []byte) error {
	if len(value) == 0 || value[0] != '"' {
		return errField
	}
	return nil
}

// Fill decodes the entry into log. It allocates new memory for the bytes.
func (p *Line) Fill(log *raft.Log) error {
	l := raft.Log{Index: p.Index, Term: p.Term, Type: p.typ}
	var err error
	if !p.typed {
		if l.Data, err = p.payload(); err != nil {
			return fmt.Errorf("field \"command\": %w", err)
		}
	} else if p.data != nil {
		if l.Data, err = ParseBytes(p.data); err != nil {
			return fmt.Errorf("field \"data\": %w", err)
		}
	}
	if p.ext != nil {
		if l.Extensions, err = ParseBytes(p.ext); err != nil {
			return fmt.Errorf("field \"ext\": %w", err)
		}
	}
	if p.at != nil {
		if l.AppendedAt, err = parseTime(p.at); err != nil {
			return fmt.Errorf("field \"at\": %w", err)
		}
	}
	*log = l
	return nil
}

// payload returns the payload of a command.
func (p *Line) payload() ([]byte, error) {
	if data, ok := decodePayload(p.command, p.encoding); ok {
		return data, nil
	}
	switch p.encoding {
	case asText: // not written by AppendText
		text, err := Unquote(p.command)
		return bytes.Clone(text), err
	case asBase64:
		return nil, errors.New("not base64")
	}
	return nil, errField
}

func parseTime(value []byte) (time.Time, error) {
	raw, err := Unquote(value)
	if err != nil {
		return time.Time{}, err
	}
	text := string(raw)
	rest, ok := strings.CutPrefix(text, unixTimePrefix)
	if !ok {
		t, err := time.Parse(time.RFC3339Nano, text)
		if err != nil {
			return time.Time{}, errors.New("not a time")
		}
		return t.UTC(), nil
	}
	sec, nsec, _ := strings.Cut(rest, ".")
	s, err1 := strconv.ParseInt(sec, 10, 64)
	ns, err2 := strconv.ParseUint(nsec, 10, 30)
	if err1 != nil || err2 != nil {
		return time.Time{}, errors.New("not a time")
	}
	return time.Unix(s, int64(ns)).UTC(), nil
}

// TrimBlanks removes white space from both ends, and a byte order mark from the front.
func TrimBlanks(text []byte) []byte {
	const blanks = " \t\r\n"
	return bytes.TrimLeft(bytes.TrimPrefix(bytes.Trim(text, blanks), []byte(ByteOrderMark)), blanks)
}

// Entry decodes a line and checks that it has the given index.
func (r Rules) Entry(text []byte, index uint64, log *raft.Log) error {
	if p, ok := parseWritten(text); ok && p.Index == index && p.entry(log) {
		return nil
	}
	p, err := r.parseAny(text)
	if err != nil {
		return err
	}
	if p.Index != index {
		return &logstore.ContiguityError{Expected: index, Given: p.Index}
	}
	return p.Fill(log)
}
