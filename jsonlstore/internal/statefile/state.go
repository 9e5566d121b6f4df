// Package statefile encodes, decodes and loads raft_state.json.
package statefile

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strconv"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// Name is the name of the state file.
const Name = "raft_state.json"

// MaxBytes bounds its length.
const MaxBytes = 64 << 20

// State is the content of raft_state.json. It is immutable; the writer
// creates a new one and swaps the pointer.
type State struct {
	Values map[string][]byte
	Commit uint64 // commit_index; never above the last index of the log

	// Entries below first are deleted, even if their lines still exist. 0: unknown;
	// then all existing entries belong to the log.
	First uint64
	// Cut, if not nil, records an unfinished deletion at the end: entries above
	// *cut are deleted, or all entries if it is 0. The value it points to never
	// changes.
	Cut *uint64

	Foreign bool // written by the AionDB crate, without a checksum
}

// stateAdvice is the advice for a damaged state file.
const stateAdvice = "the node's term and vote must not be guessed: restore a good copy of the file, " +
	"or, only while all other nodes run, move the node's state directory away and start it empty"

// The three fields of the AionDB crate come first, then ours. The checksum is last, on a
// separate line, and covers everything before its comma.
const stateCRCField = ",\n  \"crc\": \""

// nobody stands for the unknown candidate of a vote. It differs from every candidate, so
// the node does not vote again in that term.
var nobody = []byte{}

// Encode writes raft_state.json.
//
// voted_for is the vote of current_term, as the original reads it. Raft's own
// two values, the term of the last vote and the candidate's bytes, stand in
// last_vote_term and last_vote_cand; all other keys in values, or in stable if the key
// is not text. first_index and cut_after are about the log.
func Encode(st *State) []byte {
	values := maps.Clone(st.Values)
	term, hasTerm := takeUint64(values, logstore.KeyCurrentTerm)
	voteTerm, hasVoteTerm := takeUint64(values, logstore.KeyLastVoteTerm)
	candidate, hasCandidate := values[logstore.KeyLastVoteCand]
	delete(values, logstore.KeyLastVoteCand)
	if hasTerm && term == 0 {
		// A current_term of zero means that no term was set, so store the zero here.
		values[logstore.KeyCurrentTerm] = make([]byte, 8)
	}

	b := fmt.Appendf(nil, "{\n  \"current_term\": %d,\n  \"voted_for\": ", term)
	if hasCandidate && hasVoteTerm && voteTerm == term {
		b = strconv.AppendUint(b, voterID(candidate), 10)
	} else {
		b = append(b, "null"...)
	}
	b = fmt.Appendf(b, ",\n  \"commit_index\": %d", st.Commit)
	if hasVoteTerm {
		b = fmt.Appendf(b, ",\n  \"last_vote_term\": %d", voteTerm)
	}
	if hasCandidate {
		b = append(b, ",\n  \"last_vote_cand\": "...)
		b = appendValue(b, candidate)
	}
	if st.First > 0 {
		b = fmt.Appendf(b, ",\n  \"first_index\": %d", st.First)
	}
	if st.Cut != nil {
		b = fmt.Appendf(b, ",\n  \"cut_after\": %d", *st.Cut)
	}
	var names, stable []byte // each with a comma before it
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if name, isText := codec.AppendText(nil, []byte(key)); isText {
			names = append(append(append(names, ",\n    "...), name...), ": "...)
			names = appendValue(names, values[key])
			continue
		}
		stable = append(appendBase64(append(stable, ",\n    "...), []byte(key)), ": "...)
		stable = appendBase64(stable, values[key])
	}
	if len(names) > 0 {
		b = fmt.Appendf(b, ",\n  \"values\": {%s\n  }", names[1:])
	}
	if len(stable) > 0 {
		b = fmt.Appendf(b, ",\n  \"stable\": {%s\n  }", stable[1:])
	}
	sum := crc32.Checksum(b, codec.Castagnoli)
	b = append(b, stateCRCField...)
	return fmt.Appendf(b, "%08x\"\n}\n", sum)
}

func takeUint64(values map[string][]byte, key string) (uint64, bool) {
	val, ok := values[key]
	delete(values, key)
	if !ok {
		return 0, false
	}
	return binary.BigEndian.Uint64(val), true
}

// appendValue appends a value as an object with one member, whose name is the encoding:
// {"json":…}, {"text":"…"} or {"base64":"…"}.
func appendValue(dst, value []byte) []byte {
	if codec.IsCompactJSON(value) {
		return append(append(append(dst, `{"json":`...), value...), '}')
	}
	if longer, isText := codec.AppendText(append(dst, `{"text":`...), value); isText {
		return append(longer, '}')
	}
	return append(appendBase64(append(dst, `{"base64":`...), value), '}')
}

// parseValue reverses appendValue. Earlier versions wrote a base64 string instead.
func parseValue(text []byte) (value []byte, err error) {
	if text[0] == '"' {
		return codec.ParseBytes(text)
	}
	members := 0
	err = codec.EachField(text, func(key, member []byte) (err error) {
		members++
		switch string(key) {
		case "json":
			value = bytes.Clone(member)
		case "text":
			value, err = codec.Unquote(member)
			value = append([]byte{}, value...)
		case "base64":
			value, err = codec.ParseBytes(member)
		default:
			err = fmt.Errorf("unknown encoding %.40q of a value", key)
		}
		return err
	})
	if err == nil && members != 1 {
		err = fmt.Errorf("a value in %d encodings", members)
	}
	return value, err
}

func appendBase64(dst, b []byte) []byte {
	dst = append(dst, '"')
	dst = base64.StdEncoding.AppendEncode(dst, b)
	return append(dst, '"')
}

// voterID parses a candidate of the form "ID" or "ID@address". It returns 0 for any
// other, which is no node's ID: the AionDB crate then does not vote again in that term.
func voterID(candidate []byte) uint64 {
	digits, _, _ := bytes.Cut(candidate, []byte("@"))
	id, err := codec.ParseUint(digits)
	if err != nil {
		return 0
	}
	return id
}

// stateFields contains the fields of the file, as JSON.
type stateFields struct {
	term, vote, commit, voteTerm, candidate, first, cut, values, stable, crc []byte
	unknown                                                                  string
}

// Decode decodes raft_state.json of this package or of the AionDB crate. A file
// without a checksum must contain exactly the three fields of the crate.
func Decode(text []byte) (*State, error) {
	if len(text) > MaxBytes {
		return nil, fmt.Errorf("it is longer than %d bytes", MaxBytes)
	}
	summed, err := checkStateCRC(text)
	if err != nil {
		return nil, err
	}
	var f stateFields
	if err := codec.EachField(text, f.set); err != nil {
		return nil, err
	}
	return f.state(summed)
}

// state decodes the fields. summed means that their checksum is right.
func (f *stateFields) state(summed bool) (*State, error) {
	if f.term == nil || f.commit == nil {
		return nil, errors.New("current_term or commit_index is missing")
	}
	if !summed {
		if f.crc != nil {
			return nil, codec.ErrChecksum
		}
		if f.voteTerm != nil || f.candidate != nil || f.first != nil || f.cut != nil ||
			f.values != nil || f.stable != nil || f.unknown != "" {
			return nil, errors.New("further fields, but no crc")
		}
	}
	st := &State{Values: make(map[string][]byte)}
	term, err := codec.ParseUint(f.term)
	if err != nil {
		return nil, fmt.Errorf("current_term: %w", err)
	}
	if st.Commit, err = codec.ParseUint(f.commit); err != nil {
		return nil, fmt.Errorf("commit_index: %w", err)
	}
	if term > 0 {
		PutUint64(st.Values, logstore.KeyCurrentTerm, term)
	}
	if st.Foreign = !summed; st.Foreign {
		return st, f.originals(st, term)
	}
	return st, f.ours(st)
}

// checkStateCRC reports whether the file ends in a checksum. It returns an error if the
// checksum is wrong.
func checkStateCRC(text []byte) (summed bool, err error) {
	trimmed := codec.TrimBlanks(text)
	i := bytes.LastIndex(trimmed, []byte(stateCRCField))
	if i < 0 {
		return false, nil
	}
	rest := trimmed[i+len(stateCRCField):]
	if len(rest) != codec.CrcDigits+len("\"\n}") || string(rest[codec.CrcDigits:]) != "\"\n}" {
		return false, codec.ErrChecksum
	}
	sum, ok := codec.ParseSum(rest[:codec.CrcDigits])
	if !ok || crc32.Checksum(trimmed[:i], codec.Castagnoli) != sum {
		return false, codec.ErrChecksum
	}
	return true, nil
}

func (f *stateFields) set(key, value []byte) error {
	var field *[]byte
	switch string(key) {
	case "current_term":
		field = &f.term
	case "voted_for":
		field = &f.vote
	case "commit_index":
		field = &f.commit
	case "last_vote_term":
		field = &f.voteTerm
	case "last_vote_cand":
		field = &f.candidate
	case "first_index":
		field = &f.first
	case "cut_after":
		field = &f.cut
	case "values":
		field = &f.values
	case "stable":
		field = &f.stable
	case "crc":
		field = &f.crc
	default:
		f.unknown = string(key)
		return nil
	}
	if *field != nil {
		return fmt.Errorf("field %q occurs twice", key)
	}
	*field = value
	return nil
}

// originals decodes a state of the AionDB crate: a vote in the current term, or none.
func (f *stateFields) originals(st *State, term uint64) error {
	if f.vote == nil || string(f.vote) == "null" {
		return nil
	}
	id, err := codec.ParseUint(f.vote)
	if err != nil {
		return fmt.Errorf("voted_for: %w", err)
	}
	PutUint64(st.Values, logstore.KeyLastVoteTerm, term)
	st.Values[logstore.KeyLastVoteCand] = strconv.AppendUint(nil, id, 10)
	return nil
}

// ours decodes the additional fields of this package. They determine voted_for.
func (f *stateFields) ours(st *State) error {
	if f.voteTerm != nil {
		term, err := codec.ParseUint(f.voteTerm)
		if err != nil {
			return fmt.Errorf("last_vote_term: %w", err)
		}
		PutUint64(st.Values, logstore.KeyLastVoteTerm, term)
	}
	if f.candidate != nil {
		candidate, err := parseValue(f.candidate)
		if err != nil {
			return fmt.Errorf("last_vote_cand: %w", err)
		}
		st.Values[logstore.KeyLastVoteCand] = candidate
	}
	if f.first != nil {
		first, err := codec.ParseUint(f.first)
		if err != nil {
			return fmt.Errorf("first_index: %w", err)
		}
		st.First = first
	}
	if f.cut != nil {
		after, err := codec.ParseUint(f.cut)
		if err != nil {
			return fmt.Errorf("cut_after: %w", err)
		}
		st.Cut = &after
	}
	if f.values != nil {
		err := codec.EachField(f.values, func(key, value []byte) error {
			v, err := parseValue(value)
			if err != nil {
				return fmt.Errorf("values: value of %.40q: %w", key, err)
			}
			return st.put(string(key), v)
		})
		if err != nil {
			return err
		}
	}
	if f.stable == nil {
		return nil
	}
	return codec.EachField(f.stable, func(key, value []byte) error {
		k, err := codec.StrictBase64.DecodeString(string(key))
		if err != nil {
			return fmt.Errorf("stable: key %.40q is not base64", key)
		}
		v, err := codec.ParseBytes(value)
		if err != nil {
			return fmt.Errorf("stable: value of %.40q: %w", key, err)
		}
		return st.put(string(k), v)
	})
}

// put adds a value without a separate field.
func (st *State) put(key string, value []byte) error {
	switch key {
	case logstore.KeyCurrentTerm:
		if !bytes.Equal(value, make([]byte, 8)) || st.Values[logstore.KeyCurrentTerm] != nil {
			return errors.New("the value of CurrentTerm contradicts current_term")
		}
	case logstore.KeyLastVoteTerm, logstore.KeyLastVoteCand:
		return fmt.Errorf("%s has a separate field", key)
	}
	st.Values[key] = value
	return nil
}

func PutUint64(values map[string][]byte, key string, n uint64) {
	values[key] = binary.BigEndian.AppendUint64(nil, n)
}

// Derive returns the state for a directory without a state file. MaxTerm is
// the highest term in the log.
//
// A new directory starts with an empty state. A log without a state file may be a copy,
// or the result of the original's trimmed_front. It proves that its last term had a
// leader, but not for which candidate this node voted. So the node continues with that
// term and counts its vote in it as used. Votes in higher terms, if any, are lost.
// Therefore losing raft_state.json is never harmless, and the store always writes it
// before the first entry.
func Derive(maxTerm uint64) *State {
	st := &State{Values: make(map[string][]byte)}
	if maxTerm > 0 {
		PutUint64(st.Values, logstore.KeyCurrentTerm, maxTerm)
		PutUint64(st.Values, logstore.KeyLastVoteTerm, maxTerm)
		st.Values[logstore.KeyLastVoteCand] = nobody
	}
	return st
}

// Term returns one of Raft's two terms, or 0 if it is not set.
func (st *State) Term(key string) uint64 {
	term, _ := logstore.Uint64Value(nil, st.Values[key]) // Decode has checked the length
	return term
}

// PadBytes is the unit of the length of a state file, so that the length rarely
// changes.
const PadBytes = vfs.SectorSize

// Pad inserts spaces before the last newline to fill whole sectors, and at
// least atLeast bytes. atLeast must be a multiple of PadBytes.
func Pad(text []byte, atLeast int) []byte {
	size := max((len(text)+PadBytes-1)/PadBytes*PadBytes, atLeast)
	if len(text) < size {
		text = bytes.TrimSuffix(text, []byte{'\n'})
		text = append(text, bytes.Repeat([]byte{' '}, size-len(text)-1)...)
		text = append(text, '\n')
	}
	return text
}
