package mirror

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// ErrOutdated is wrapped by the errors of a Feed that cannot follow the mirror any further. A new one can.
var ErrOutdated = errors.New("the standby server must load the database again")

// errEnough ends a read after the present record.
var errEnough = errors.New("enough records")

// cursor is a position between two records of one of the mirror's logs. The zero value is before the first.
type cursor struct {
	number uint64
	offset int64
	mode   byte
	chain  format.Chain
}

// view is open files with a part of one of the mirror's logs. Later rounds and checkpoints do not change it.
type view struct {
	log      format.Log
	segments []segment
	files    []*os.File

	// A view of the rows from their beginning includes the snapshot.
	snapshot     *os.File
	snapshotSize int64
	snapshotLSN  uint64
	renewed      bool // it begins at a Renewal instead, whose first record has snapshotLSN
}

// view opens what a state has of a log after a cursor. The caller holds mu.
func (m *Mirror) view(s state, l format.Log, from cursor) (_ *view, err error) {
	v := &view{log: l}
	defer func() {
		if err != nil {
			v.Close()
		}
	}()
	for _, seg := range s.Logs[l] {
		if seg.Number < from.number || seg.Number == from.number && seg.Size == from.offset {
			continue
		}
		file, err := os.Open(m.files.path(l.Segment(seg.Number)))
		if err != nil {
			return nil, err
		}
		v.segments, v.files = append(v.segments, seg), append(v.files, file)
	}
	if l == format.Rows && from.number == 0 && s.Snapshot.Size > 0 {
		if v.snapshot, err = os.Open(m.files.path(format.Snapshot)); err != nil {
			return nil, err
		}
		v.snapshotSize = s.Snapshot.Size
		v.snapshotLSN, err = format.SnapshotLSN(v.snapshot)
	}
	if l == format.Rows && from.number == 0 && err == nil {
		err = v.skipToRenewal()
	}
	return v, err
}

// Close closes the files.
func (v *view) Close() {
	for _, file := range append(v.files, v.snapshot) {
		file.Close() // also of nil
	}
}

// read calls visit for each record of the log after a cursor, and advances the cursor before each call. A payload is
// valid during that call.
func (v *view) read(at *cursor, visit func(format.Payload) error) (err error) {
	var records format.Scanner
	for i, seg := range v.segments {
		if seg.Number != at.number {
			if at.mode, err = format.ReadHeader(v.files[i]); err != nil {
				return err
			}
			at.number, at.offset = seg.Number, format.HeaderBytes
		}
		for records.Reset(v.files[i], at.offset, seg.Size); records.Left() > 0; {
			r, err := records.Next()
			if r == nil {
				return fmt.Errorf("read %s at byte %d: %w", v.files[i].Name(), at.offset, cmp.Or(err, io.ErrUnexpectedEOF))
			}
			p, err := payloadOf(v.log, r)
			if err = cmp.Or(err, at.chain.Add(r)); err != nil {
				return err
			}
			at.offset += int64(len(r))
			if err := visit(p); err != nil {
				return err
			}
		}
	}
	return nil
}

// replay calls visit for what a recovery from a view of all rows applies: first the snapshot, then the committed
// transactions after it. It returns those that stay open.
func (v *view) replay(snapshot func(format.Payload) error,
	visit func(*transaction) error) (map[uint64]*transaction, error) {
	if err := v.readSnapshot(snapshot); err != nil {
		return nil, err
	}
	var at cursor
	transactions := newAssembler(format.Rows)
	next := transactions.committing(visit)
	err := v.read(&at, func(p format.Payload) error {
		if at.chain.LSN() <= v.snapshotLSN {
			return nil
		}
		return next(p)
	})
	return transactions.open, err
}

// readSnapshot calls visit for each record of the snapshot, if there is one. A payload is valid during that call.
func (v *view) readSnapshot(visit func(format.Payload) error) error {
	if v.snapshot == nil {
		return nil
	}
	return format.ReadSnapshot(v.snapshot, v.snapshotSize, func(r format.Record) error {
		p, err := payloadOf(format.Rows, r)
		if err != nil {
			return err
		}
		return visit(p)
	})
}
