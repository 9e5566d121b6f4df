package mirror

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// A round is what the server has committed between two cuts through its logs. It is stored as consecutive changes
// of the replicated log, its parts. Integers are little-endian.
//
//	part:   version (1) | 1 if it is the final part (1) | index in the round (4) | pieces
//	piece:  kind (1) | log (1) | length (4) | bytes
const (
	partVersion = 1
	partHeader  = 6
	pieceHeader = 6
	// partBytes is the approximate limit of a part.
	partBytes = 1 << 20
)

// The kinds of pieces.
const (
	pieceRecords      = iota + 1 // extends the last segment of a log
	pieceSegment                 // begins a segment with its header
	pieceQuietSegment            // the same; see segment.Quiet
	pieceStorage                 // the file format.Storage
	pieceLogin                   // a Login, as JSON
)

var errBadChange = errors.New("not a change of an AionDB mirror")

type piece struct {
	kind byte
	log  format.Log
	data []byte
}

type part struct {
	final  bool
	index  uint32
	pieces []piece
}

// parsePart decodes a change. The result shares its memory.
func parsePart(b []byte) (part, error) {
	if len(b) < partHeader || b[0] != partVersion || b[1] > 1 {
		return part{}, errBadChange
	}
	p := part{final: b[1] == 1, index: binary.LittleEndian.Uint32(b[2:])}
	for b = b[partHeader:]; len(b) > 0; {
		if len(b) < pieceHeader || b[0] < pieceRecords || b[0] > pieceLogin || format.Log(b[1]) >= format.Logs {
			return part{}, errBadChange
		}
		end := pieceHeader + int64(binary.LittleEndian.Uint32(b[2:]))
		if end > int64(len(b)) {
			return part{}, errBadChange
		}
		p.pieces, b = append(p.pieces, piece{b[0], format.Log(b[1]), b[pieceHeader:end]}), b[end:]
	}
	return p, nil
}

// Appender appends a change to the replicated log, and returns when it is committed. It may keep the change.
type Appender func(change []byte) error

// round encodes a round, and holds at most one part in memory.
type round struct {
	out     Appender
	segment [format.Logs]int64 // size of the mirror's last segments; 0: there is none
	index   uint32
	part    []byte
	last    int // offset of the last piece in part
}

// add adds a piece to the present part. Consecutive records of a log share one.
func (r *round) add(kind byte, log format.Log, data []byte) {
	r.begin()
	if kind != pieceRecords || r.last == 0 || r.part[r.last] != kind || r.part[r.last+1] != byte(log) {
		r.last, r.part = len(r.part), append(r.part, kind, byte(log), 0, 0, 0, 0)
	}
	r.part = append(r.part, data...)
	binary.LittleEndian.PutUint32(r.part[r.last+2:], uint32(len(r.part)-r.last-pieceHeader)) //nolint:gosec // partBytes
}

// record adds a record of the server. A quiet one begins a segment.
func (r *round) record(log format.Log, mode byte, record format.Record, quiet bool) error {
	if size := r.segment[log]; quiet || size == 0 || size+int64(len(record)) > format.SegmentBytes {
		kind := byte(pieceSegment)
		if quiet {
			kind = pieceQuietSegment
		}
		r.add(kind, log, format.Header(mode))
		r.segment[log] = format.HeaderBytes
	}
	r.segment[log] += int64(len(record))
	for data := range slices.Chunk(record, partBytes) {
		if len(r.part)+len(data) > partBytes {
			if err := r.out(r.part); err != nil {
				return err
			}
			r.part, r.index = nil, r.index+1
		}
		r.add(pieceRecords, log, data)
	}
	return nil
}

// begin begins a part unless there is one.
func (r *round) begin() {
	if r.part == nil {
		r.part, r.last = binary.LittleEndian.AppendUint32([]byte{partVersion, 0}, r.index), 0
	}
}

// finish appends the final part.
func (r *round) finish() error {
	r.begin()
	r.part[1] = 1
	return r.out(r.part)
}

// SetLogin replaces the login of all mirrors. It must not overlap a round of a Tail.
func SetLogin(login Login, out Appender) error {
	text, err := json.Marshal(login) //nolint:gosec // the log is as private as the database
	if err != nil {
		return err
	}
	r := round{out: out}
	r.add(pieceLogin, 0, text)
	return r.finish()
}
