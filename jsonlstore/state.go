package jsonlstore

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

	"github.com/aiondb/aiondb-ha/logstore"
)

// MaxStateBytes bounds raft_state.json.
const MaxStateBytes = 64 << 20

// stateAdvice is the advice for a damaged state file.
const stateAdvice = "the node's term and vote must not be guessed: restore a good copy of the file, " +
	"or, only while all other nodes run, move the node's state directory away and start it empty"

// The three fields of the AionDB crate come first, then ours. The checksum is last, on a
// separate line, and covers everything before its comma.
const stateCRCField = ",\n  \"crc\": \""

// nobody stands for the unknown candidate of a vote. It differs from every candidate, so
// the node does not vote again in that term.
var nobody = []byte{}

// encodeState writes raft_state.json.
//
// voted_for is the vote of current_term, as the original reads it. Raft's own
// two values, the term of the last vote and the candidate's bytes, stand in
// last_vote_term and last_vote_cand; all other keys in values, or in stable if the key
// is not text. first_index and cut_after are about the log.
func encodeState(st *stableState) []byte {
	values := maps.Clone(st.values)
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
	b = fmt.Appendf(b, ",\n  \"commit_index\": %d", st.commit)
	if hasVoteTerm {
		b = fmt.Appendf(b, ",\n  \"last_vote_term\": %d", voteTerm)
	}
	if hasCandidate {
		b = append(b, ",\n  \"last_vote_cand\": "...)
		b = appendValue(b, candidate)
	}
	if st.first > 0 {
		b = fmt.Appendf(b, ",\n  \"first_index\": %d", st.first)
	}
	if st.cut != nil {
		b = fmt.Appendf(b, ",\n  \"cut_after\": %d", *st.cut)
	}
	var names, stable []byte // each with a comma before it
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if name, isText := appendText(nil, []byte(key)); isText {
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
	sum := crc32.Checksum(b, castagnoli)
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
	if isCompactJSON(value) {
		return append(append(append(dst, `{"json":`...), value...), '}')
	}
	if longer, isText := appendText(append(dst, `{"text":`...), value); isText {
		return append(longer, '}')
	}
	return append(appendBase64(append(dst, `{"base64":`...), value), '}')
}

// parseValue reverses appendValue. Earlier versions wrote a base64 string instead.
func parseValue(text []byte) (value []byte, err error) {
	if text[0] == '"' {
		return parseBytes(text)
	}
	members := 0
	err = eachField(text, func(key, member []byte) (err error) {
		members++
		switch string(key) {
		case "json":
			value = bytes.Clone(member)
		case "text":
			value, err = unquote(member)
			value = append([]byte{}, value...)
		case "base64":
			value, err = parseBytes(member)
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
	id, err := parseUint(digits)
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

// decodeState decodes raft_state.json of this package or of the AionDB crate. A file
// without a checksum must contain exactly the three fields of the crate.
func decodeState(text []byte) (*stableState, error) {
	if len(text) > MaxStateBytes {
		return nil, fmt.Errorf("it is longer than %d bytes", MaxStateBytes)
	}
	summed, err := checkStateCRC(text)
	if err != nil {
		return nil, err
	}
	var f stateFields
	if err := eachField(text, f.set); err != nil {
		return nil, err
	}
	return f.state(summed)
}

// state decodes the fields. summed means that their checksum is right.
func (f *stateFields) state(summed bool) (*stableState, error) {
	if f.term == nil || f.commit == nil {
		return nil, errors.New("current_term or commit_index is missing")
	}
	if !summed {
		if f.crc != nil {
			return nil, errChecksum
		}
		if f.voteTerm != nil || f.candidate != nil || f.first != nil || f.cut != nil ||
			f.values != nil || f.stable != nil || f.unknown != "" {
			return nil, errors.New("further fields, but no crc")
		}
	}
	st := &stableState{values: make(map[string][]byte)}
	term, err := parseUint(f.term)
	if err != nil {
		return nil, fmt.Errorf("current_term: %w", err)
	}
	if st.commit, err = parseUint(f.commit); err != nil {
		return nil, fmt.Errorf("commit_index: %w", err)
	}
	if term > 0 {
		putUint64(st.values, logstore.KeyCurrentTerm, term)
	}
	if st.foreign = !summed; st.foreign {
		return st, f.originals(st, term)
	}
	return st, f.ours(st)
}

// checkStateCRC reports whether the file ends in a checksum. It returns an error if the
// checksum is wrong.
func checkStateCRC(text []byte) (summed bool, err error) {
	trimmed := trimBlanks(text)
	i := bytes.LastIndex(trimmed, []byte(stateCRCField))
	if i < 0 {
		return false, nil
	}
	rest := trimmed[i+len(stateCRCField):]
	if len(rest) != crcDigits+len("\"\n}") || string(rest[crcDigits:]) != "\"\n}" {
		return false, errChecksum
	}
	sum, ok := parseSum(rest[:crcDigits])
	if !ok || crc32.Checksum(trimmed[:i], castagnoli) != sum {
		return false, errChecksum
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
func (f *stateFields) originals(st *stableState, term uint64) error {
	if f.vote == nil || string(f.vote) == "null" {
		return nil
	}
	id, err := parseUint(f.vote)
	if err != nil {
		return fmt.Errorf("voted_for: %w", err)
	}
	putUint64(st.values, logstore.KeyLastVoteTerm, term)
	st.values[logstore.KeyLastVoteCand] = strconv.AppendUint(nil, id, 10)
	return nil
}

// ours decodes the additional fields of this package. They determine voted_for.
func (f *stateFields) ours(st *stableState) error {
	if f.voteTerm != nil {
		term, err := parseUint(f.voteTerm)
		if err != nil {
			return fmt.Errorf("last_vote_term: %w", err)
		}
		putUint64(st.values, logstore.KeyLastVoteTerm, term)
	}
	if f.candidate != nil {
		candidate, err := parseValue(f.candidate)
		if err != nil {
			return fmt.Errorf("last_vote_cand: %w", err)
		}
		st.values[logstore.KeyLastVoteCand] = candidate
	}
	if f.first != nil {
		first, err := parseUint(f.first)
		if err != nil {
			return fmt.Errorf("first_index: %w", err)
		}
		st.first = first
	}
	if f.cut != nil {
		after, err := parseUint(f.cut)
		if err != nil {
			return fmt.Errorf("cut_after: %w", err)
		}
		st.cut = &after
	}
	if f.values != nil {
		err := eachField(f.values, func(key, value []byte) error {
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
	return eachField(f.stable, func(key, value []byte) error {
		k, err := strictBase64.DecodeString(string(key))
		if err != nil {
			return fmt.Errorf("stable: key %.40q is not base64", key)
		}
		v, err := parseBytes(value)
		if err != nil {
			return fmt.Errorf("stable: value of %.40q: %w", key, err)
		}
		return st.put(string(k), v)
	})
}

// put adds a value without a separate field.
func (st *stableState) put(key string, value []byte) error {
	switch key {
	case logstore.KeyCurrentTerm:
		if !bytes.Equal(value, make([]byte, 8)) || st.values[logstore.KeyCurrentTerm] != nil {
			return errors.New("the value of CurrentTerm contradicts current_term")
		}
	case logstore.KeyLastVoteTerm, logstore.KeyLastVoteCand:
		return fmt.Errorf("%s has a separate field", key)
	}
	st.values[key] = value
	return nil
}

func putUint64(values map[string][]byte, key string, n uint64) {
	values[key] = binary.BigEndian.AppendUint64(nil, n)
}

// deriveState returns the state for a directory without a state file. maxTerm is
// the highest term in the log.
//
// A new directory starts with an empty state. A log without a state file may be a copy,
// or the result of the original's trimmed_front. It proves that its last term had a
// leader, but not for which candidate this node voted. So the node continues with that
// term and counts its vote in it as used. Votes in higher terms, if any, are lost.
// Therefore losing raft_state.json is never harmless, and the store always writes it
// before the first entry.
func deriveState(maxTerm uint64) *stableState {
	st := &stableState{values: make(map[string][]byte)}
	if maxTerm > 0 {
		putUint64(st.values, logstore.KeyCurrentTerm, maxTerm)
		putUint64(st.values, logstore.KeyLastVoteTerm, maxTerm)
		st.values[logstore.KeyLastVoteCand] = nobody
	}
	return st
}

// term returns one of Raft's two terms, or 0 if it is not set.
func (st *stableState) term(key string) uint64 {
	term, _ := logstore.Uint64Value(nil, st.values[key]) // decodeState has checked the length
	return term
}
