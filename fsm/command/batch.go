package command

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
)

// KvBatch writes several keys in one entry: all of them or, if the state refuses one, none. It is
// not a command of AionDB, and older versions of this module do not know it. See Later.
//
//	{"KvBatch":{"writes":"AWsCdg=="}}
//
// The text is base64. Each write in it is the length of the key, the key, the length of the value
// plus one, and the value. Lengths are varints, and 0 instead of the second one deletes the key.
type KvBatch struct {
	Writes []KvWrite // at least one
}

// Name returns the name of the command.
func (KvBatch) Name() string { return nameKvBatch }

const nameKvBatch = "KvBatch"

// batchPrefix begins the canonical encoding of a KvBatch.
const batchPrefix = `{"` + nameKvBatch + `":{"writes":"`

// IsBatch reports whether data, which is canonical, is a KvBatch.
func IsBatch(data []byte) bool { return bytes.HasPrefix(data, []byte(batchPrefix)) }

// SizeInBatch returns how many bytes w takes in the encoding of a KvBatch, at most.
func SizeInBatch(w KvWrite) int {
	return base64.StdEncoding.EncodedLen(2*binary.MaxVarintLen32 + len(w.Key) + len(w.Value))
}

// check returns an error if the batch has no encoding.
func (b KvBatch) check() error {
	if len(b.Writes) == 0 {
		return fmt.Errorf("%w: a KvBatch without writes", ErrMalformed)
	}
	size := 0
	for _, w := range b.Writes {
		if w.Delete && len(w.Value) > 0 {
			return fmt.Errorf("%w: a KvWrite that deletes must not have a value", ErrMalformed)
		}
		if size += len(w.Key) + len(w.Value); size > MaxCommandLen {
			return tooLong(size)
		}
	}
	return nil
}

func appendWrites(dst []byte, writes []KvWrite) []byte {
	size := 0
	for _, w := range writes {
		size += 2*binary.MaxVarintLen32 + len(w.Key) + len(w.Value)
	}
	raw := make([]byte, 0, size)
	for _, w := range writes {
		raw = append(binary.AppendUvarint(raw, uint64(len(w.Key))), w.Key...)
		if w.Delete {
			raw = append(raw, 0)
		} else {
			raw = append(binary.AppendUvarint(raw, uint64(len(w.Value))+1), w.Value...)
		}
	}
	return base64.StdEncoding.AppendEncode(dst, raw)
}

var errBadWrites = errors.New("the writes are damaged")

// decodeWrites accepts exactly what appendWrites writes. The result shares no memory with text.
func decodeWrites(text []byte) ([]KvWrite, error) {
	if bytes.ContainsAny(text, "\r\n") { // which package base64 ignores
		return nil, errBadWrites
	}
	raw, err := base64.StdEncoding.Strict().AppendDecode(nil, text)
	if err != nil {
		return nil, err
	}
	if len(raw) == 0 {
		return nil, errBadWrites
	}
	var writes []KvWrite
	take := func(length uint64) (data []byte, ok bool) {
		if length > uint64(len(raw)) {
			return nil, false
		}
		data, raw = raw[:length:length], raw[length:]
		return data, true
	}
	length := func() (n uint64, ok bool) {
		n, size := binary.Uvarint(raw)
		if size <= 0 || size > 1 && raw[size-1] == 0 { // too short, or longer than necessary
			return 0, false
		}
		raw = raw[size:]
		return n, true
	}
	for len(raw) > 0 {
		var w KvWrite
		n, ok := length()
		if ok {
			w.Key, ok = take(n)
		}
		if ok {
			n, ok = length()
		}
		if w.Delete = n == 0; ok && !w.Delete {
			w.Value, ok = take(n - 1)
		}
		if !ok {
			return nil, errBadWrites
		}
		writes = append(writes, w)
	}
	return writes, nil
}

func readWrites(to *[]KvWrite) func(*parser) error {
	return func(p *parser) error {
		text, err := p.text()
		if err == nil {
			*to, err = decodeWrites([]byte(text))
		}
		return err
	}
}
