package statefile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"reflect"
	"unicode/utf16"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// Loaded is the result of Load.
type Loaded struct {
	St      *State // nil: no state file
	Text    []byte // its encoding
	TwinLen int64  // length of the twin, valid or not; 0: none
	Torn    bool   // the state file is invalid; st and text are from the twin
}

// stateAttempts is how often an invalid state file is read, because a running node
// may be writing it.
const stateAttempts = 4

// Load reads the state files of a directory without changing them. A store may
// be running. If the state file is invalid and the twin cannot replace it, the
// error is a *logstore.CorruptionError.
func Load(fsys vfs.FS, path string) (l Loaded, err error) {
	var before []byte
	for attempt := range stateAttempts {
		text, err := ReadBounded(fsys, path)
		if err != nil {
			return l, err
		}
		twin, err := ReadBounded(fsys, path+fileutil.TempSuffix)
		if err != nil {
			return l, err
		}
		l = Loaded{Text: text, TwinLen: int64(len(twin))}
		if text == nil {
			return l, nil
		}
		var reason error
		l.St, reason = Decode(text)
		if reason == nil && !l.St.Foreign {
			return l, nil
		}
		// A mix of two of our states may look like a valid state file of the AionDB
		// crate, but then the twin has the same length.
		if len(twin) == len(text) {
			if st, err := Decode(twin); err == nil && !st.Foreign {
				l.St, l.Text, l.Torn = st, twin, true
				return l, nil
			}
		}
		if reason == nil {
			return l, nil
		}
		if len(text) <= MaxBytes {
			if st := decodeResavedState(text); st != nil {
				return Loaded{St: st, TwinLen: l.TwinLen}, nil // without its text, the next write replaces the file
			}
		}
		if attempt > 0 && bytes.Equal(before, text) || attempt == stateAttempts-1 {
			return Loaded{}, &logstore.CorruptionError{File: path, Reason: reason.Error(), Advice: stateAdvice}
		}
		before = text
	}
	return l, err
}

// ReadBounded reads a file, but at most one byte more than MaxBytes. It
// returns nil if the file does not exist.
func ReadBounded(fsys vfs.FS, path string) ([]byte, error) {
	file, err := fsys.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("opening %s: %w", path, err)
	}
	defer file.Close() // read only
	text, err := io.ReadAll(io.NewSectionReader(file, 0, MaxBytes+1))
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", path, err)
	}
	return text, nil
}

// decodeResavedState decodes a state file in any encoding, indentation and order of fields. It
// returns nil unless that is the only change.
func decodeResavedState(text []byte) *State {
	if order := codec.Utf16Order(text); order != nil {
		units := make([]uint16, len(text)/2)
		for i := range units {
			units[i] = order.Uint16(text[2*i:])
		}
		text = []byte(string(utf16.Decode(units)))
	}
	if st, err := Decode(bytes.ReplaceAll(codec.TrimBlanks(text), []byte("\r\n"), []byte("\n"))); err == nil {
		return st
	}
	// The checksum covers our own indentation, so compare with what we would write.
	text = codec.Compacted(text)
	var f, written stateFields
	if text == nil || codec.EachField(text, f.set) != nil {
		return nil
	}
	st, err := f.state(true)
	if err == nil && codec.EachField(codec.Compacted(Encode(st)), written.set) == nil && reflect.DeepEqual(f, written) {
		return st
	}
	return nil
}
