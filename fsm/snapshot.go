package fsm

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strconv"

	"github.com/aiondb/aiondb-ha/fsm/command"
)

// A snapshot is a text file. Each line is a command that creates a part of the
// state, after the revision of the resulting key (0 for anything but a key):
//
//	aiondb-ha state 1 index 42 term 3
//	0 {"AddNode":{"node_id":1,"address":"10.0.0.1:7600"}}
//	0 {"AssignShard":{"table_id":7,"shard_id":0,"node_id":1}}
//	0 {"UpdateConfig":{"key":"k","value":"v"}}
//	17 {"KvWrite":{"key":[107],"value":[118]}}
//	end 4 crc 0badcafe
//
// Members come first, then shards, settings and keys, each sorted, so that equal
// states have equal snapshots. crc is the CRC-32C of all lines before the last.
// Reading a snapshot applies its commands under the usual rules and limits. It accepts
// only what writing the resulting state would write.
const (
	snapshotVersion = 1
	headerForm      = "aiondb-ha state %d index %d term %d\n"
	footerForm      = "end %d crc %08x\n"
	footerPrefix    = "end "
	// maxSnapshotLine is the length of a revision, a blank, a command and a
	// newline.
	maxSnapshotLine = 20 + 1 + command.MaxCommandLen + 1
	snapshotBuffer  = 64 << 10
)

var (
	// ErrBadSnapshot is wrapped by every error about an incomplete or damaged
	// snapshot.
	ErrBadSnapshot = errors.New("snapshot is damaged")
	// ErrSnapshotVersion is wrapped by the error about a snapshot in a newer
	// format.
	ErrSnapshotVersion = errors.New("the snapshot has a newer format: upgrade this node")
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// WriteSnapshot writes the state to w in pieces of about 64 KiB. Besides the state
// it needs memory for the encoding of one command. It returns w's errors, wrapped.
func (s *State) WriteSnapshot(w io.Writer) error {
	out := snapshotWriter{to: bufio.NewWriterSize(w, snapshotBuffer)}
	out.line = fmt.Appendf(out.line[:0], headerForm, snapshotVersion, s.index, s.term)
	out.flushLine()
	for id, address := range s.members.all {
		out.record(0, command.AddNode{NodeID: id, Address: address})
	}
	for shard := range s.eachShard {
		out.record(0, command.AssignShard{TableID: shard.TableID, ShardID: shard.ShardID, NodeID: shard.NodeID})
	}
	for key, value := range s.settings.all {
		out.record(0, command.UpdateConfig{Key: key, Value: value})
	}
	for key, v := range s.kv.all {
		out.record(v.revision, command.KvWrite{Key: []byte(key), Value: v.data})
		if out.err != nil {
			break
		}
	}
	out.line = fmt.Appendf(out.line[:0], footerForm, out.records, out.crc)
	out.flushLine()
	if out.err == nil {
		out.err = out.to.Flush()
	}
	if out.err != nil {
		return fmt.Errorf("write snapshot: %w", out.err)
	}
	return nil
}

// snapshotWriter stops writing after the first error.
type snapshotWriter struct {
	to      *bufio.Writer
	line    []byte
	records int
	crc     uint32
	err     error
}

func (w *snapshotWriter) record(revision uint64, c command.Command) {
	if w.err != nil {
		return
	}
	w.line = append(strconv.AppendUint(w.line[:0], revision, 10), ' ')
	if w.line, w.err = command.Append(w.line, c); w.err != nil {
		return
	}
	w.line = append(w.line, '\n')
	w.records++
	w.flushLine()
}

func (w *snapshotWriter) flushLine() {
	if w.err != nil {
		return
	}
	w.crc = crc32.Update(w.crc, castagnoli, w.line)
	_, w.err = w.to.Write(w.line)
}

// ReadSnapshot reads a state from r, up to the end of r. A snapshot that is
// incomplete, damaged, unsorted, against the rules or followed by more data is
// rejected with an error that wraps ErrBadSnapshot and names the line. A newer
// format is rejected with ErrSnapshotVersion. The limits of the state bound the
// memory it takes.
func ReadSnapshot(r io.Reader) (*State, error) {
	in := snapshotReader{from: bufio.NewReaderSize(r, snapshotBuffer)}
	s, err := in.read()
	if err != nil {
		return nil, fmt.Errorf("read snapshot: line %d: %w", in.lines, err)
	}
	return s, nil
}

type snapshotReader struct {
	from  *bufio.Reader
	lines int // read so far
	buf   []byte
}

// place is where a command belongs in a snapshot.
type place struct {
	kind int // in the order of the snapshot, from 1
	a, b uint64
	key  []byte
}

func (p place) compare(o place) int {
	return cmp.Or(cmp.Compare(p.kind, o.kind), cmp.Compare(p.a, o.a), cmp.Compare(p.b, o.b), bytes.Compare(p.key, o.key))
}

const kindKey = 4 // place.kind of a key

// placeOf returns the zero place for a command that no snapshot has.
func placeOf(c command.Command) place {
	switch c := c.(type) {
	case command.AddNode:
		return place{kind: 1, a: uint64(c.NodeID)}
	case command.AssignShard:
		return place{kind: 2, a: c.TableID, b: uint64(c.ShardID)}
	case command.UpdateConfig:
		return place{kind: 3, key: []byte(c.Key)}
	case command.KvWrite:
		return place{kind: kindKey, key: c.Key}
	}
	return place{}
}

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: "+format, append([]any{ErrBadSnapshot}, args...)...)
}

func (r *snapshotReader) read() (*State, error) {
	header, err := r.next()
	if err != nil {
		return nil, err
	}
	index, term, err := parseHeader(header)
	if err != nil {
		return nil, err
	}
	crc := crc32.Update(0, castagnoli, header)
	b := newBuilder(index, term)
	for records := 0; err == nil; records++ {
		var line []byte
		if line, err = r.next(); err != nil {
			break
		}
		if bytes.HasPrefix(line, []byte(footerPrefix)) {
			if want := fmt.Appendf(nil, footerForm, records, crc); !bytes.Equal(line, want) {
				err = damaged("the checksum or count is wrong: found %.40q, want %q", line, want)
			} else if _, more := r.from.ReadByte(); more == nil {
				err = damaged("unexpected data after the last line")
			} else if more != io.EOF {
				err = more
			}
			break
		}
		crc = crc32.Update(crc, castagnoli, line)
		if !b.add(line) {
			break
		}
	}
	s, records, wrong := b.end(err == nil)
	if wrong != nil { // on an earlier line
		r.lines = 1 + records + 1
		return nil, wrong
	}
	if err != nil {
		return nil, err
	}
	return s, nil
}

// next returns the next line including its newline. It is valid until the next
// call.
func (r *snapshotReader) next() ([]byte, error) {
	r.lines++
	r.buf = r.buf[:0]
	for {
		piece, err := r.from.ReadSlice('\n')
		if len(r.buf)+len(piece) > maxSnapshotLine {
			return nil, damaged("the line is longer than %d bytes", maxSnapshotLine)
		}
		switch {
		case err == nil && len(r.buf) == 0:
			return piece, nil
		case err == nil || errors.Is(err, bufio.ErrBufferFull):
			r.buf = append(r.buf, piece...)
			if err == nil {
				return r.buf, nil
			}
		case err == io.EOF:
			return nil, damaged("the last line is missing")
		default:
			return nil, err
		}
	}
}

// parseHeader accepts exactly what headerForm writes.
func parseHeader(line []byte) (index, term uint64, err error) {
	var version int
	if _, err := fmt.Sscanf(string(line[:min(len(line), 128)]), headerForm, &version, &index, &term); err != nil {
		return 0, 0, damaged("not a snapshot: it begins with %.40q", line)
	}
	if version != snapshotVersion {
		return 0, 0, fmt.Errorf("%w: version %d, want %d", ErrSnapshotVersion, version, snapshotVersion)
	}
	if !bytes.Equal(line, fmt.Appendf(nil, headerForm, version, index, term)) {
		return 0, 0, damaged("unexpected first line %.40q", line)
	}
	return index, term, nil
}
