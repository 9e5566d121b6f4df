package mirror

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// renewalMark is the payload of the record that begins a renewal, and a segment. No server has an LSN that high.
var renewalMark = format.NewPayload(format.Checkpoint, rebuildID)

// ErrNotQuiet means that the server has committed rows while it wrote its snapshot. Another attempt may succeed.
var ErrNotQuiet = errors.New("clients have written during the snapshot")

// Renewal replaces the rows of all mirrors by those of the running server, whatever the log has had before.
//
// It is one ordinary round: renewalMark, a transaction that drops each table and creates it as the server's own
// snapshot has it, and the transactions since that snapshot. A view begins at the last mark, and the next checkpoint
// removes what precedes it. An earlier release ignores the mark, and gets the same rows if it can replay its log.
//
// The steps are Tail.Renew, the end of all statements that began before it, the server's CHECKPOINT, a round, Take,
// a trial on Stage, Accept, and a round.
type Renewal struct {
	tail *Tail
	lsn  uint64 // of the last record that the Tail had read at first

	snapshot *os.File
	size     int64
	mode     byte
	catalog  state // the mirror at the snapshot, without its rows

	// Under Tail.shipping.
	since    []*transaction // of the rounds after Tail.Renew
	accepted bool
	outcome  error
}

// Renew begins a Renewal. Until Close, the Tail keeps the rows of its rounds in memory.
func (t *Tail) Renew() *Renewal {
	t.shipping.Lock()
	defer t.shipping.Unlock()
	t.renewal = &Renewal{tail: t, lsn: t.at[format.Rows].chain.LSN(), outcome: errors.New("no round has shipped it")}
	return t.renewal
}

// Close ends the Renewal, and returns nil if it is committed.
func (r *Renewal) Close() error {
	r.tail.shipping.Lock()
	defer r.tail.shipping.Unlock()
	r.tail.renewal = nil
	r.snapshot.Close()
	return r.outcome
}

// Take opens the server's snapshot. It must follow a round that began after the snapshot was written.
//
// No row may be committed from Tail.Renew until that round, and the snapshot must be of that time. Only then does it
// have exactly what the server had committed when the mirror got its last rows.
func (r *Renewal) Take() (err error) {
	t := r.tail
	t.shipping.Lock()
	defer t.shipping.Unlock()
	path := t.dir.path(format.Snapshot)
	if r.snapshot, err = os.Open(path); err != nil {
		return err
	}
	lsn, err := format.SnapshotLSN(r.snapshot)
	if err != nil {
		return err
	}
	if len(r.since) > 0 || lsn <= r.lsn || lsn > t.at[format.Rows].chain.LSN() {
		return ErrNotQuiet
	}
	r.catalog, r.mode = t.mirror.current(), t.opened[format.Rows].mode
	r.catalog.Snapshot, r.catalog.Logs[format.Rows] = content{}, nil
	r.size, err = r.snapshot.Seek(0, io.SeekEnd)
	return cmp.Or(err, remove(path))
}

// Stage makes dir the data directory of a server that gets the records of the Renewal. If only is not nil, it gets
// just those tables.
func (r *Renewal) Stage(dir string, only []uint64) (*Schema, error) {
	if _, err := format.CopySnapshot(io.Discard, r.snapshot, r.size, 0); err != nil {
		return nil, err
	}
	s, err := r.tail.mirror.stage(directory(dir), func(s *state) error {
		*s = r.catalog
		return nil
	})
	if err == nil {
		s.rows.mode = r.mode
		err = r.restate(func(p format.Payload, last bool) error {
			if table := p.Table(); table != 0 && only != nil && !slices.Contains(only, table) {
				return nil
			}
			return s.rows.write(p, last)
		})
	}
	if err != nil {
		return nil, err
	}
	_, err = s.seal()
	return s.catalog.schema, err
}

// Tables returns the IDs of the tables in the snapshot.
func (r *Renewal) Tables() (ids []uint64, err error) {
	err = r.view().readSnapshot(func(p format.Payload) error {
		if p.Kind() == format.CreateTable {
			ids = append(ids, p.Table())
		}
		return nil
	})
	return ids, err
}

// Accept lets the next round ship the Renewal. A server must have started from Stage.
func (r *Renewal) Accept() {
	r.tail.shipping.Lock()
	defer r.tail.shipping.Unlock()
	r.accepted = true
}

func (r *Renewal) view() *view { return &view{snapshot: r.snapshot, snapshotSize: r.size} }

// restate calls write for each record of the transaction that replaces all tables. It leaves out the index of graph
// edges; see format.CopySnapshot. For the order of the indexes, see rebuild.result.
func (r *Renewal) restate(write func(p format.Payload, last bool) error) error {
	add := func(p format.Payload) error {
		p = bytes.Clone(p)
		p.SetHead(p.Kind(), rebuildID)
		return write(p, false)
	}
	var later []format.Payload
	definitions := func(p format.Payload) error {
		switch kind := p.Kind(); {
		case !kind.InSnapshot():
			return fmt.Errorf("%w: the snapshot has a record of the kind %d", format.ErrVersion, kind)
		case kind == format.CreateTable:
			return cmp.Or(add(format.NewPayload(format.DropTable, 0, p.Table())), add(p))
		case kind == format.CreateIndex && p.Flag():
			return add(p)
		case kind == format.CreateIndex:
			later = append(later, bytes.Clone(p))
		}
		return nil
	}
	if err := cmp.Or(add(append(format.NewPayload(format.Begin, 0), 0)), r.view().readSnapshot(definitions)); err != nil {
		return err
	}
	err := r.view().readSnapshot(func(p format.Payload) error {
		if p.Kind() != format.Insert {
			return nil
		}
		return add(p)
	})
	for i := 0; i < len(later) && err == nil; i++ {
		err = add(later[i])
	}
	if err != nil {
		return err
	}
	return write(format.NewPayload(format.Commit, rebuildID, 0), true)
}

// encode adds the Renewal and the ready rows to a round.
func (r *Renewal) encode(e *encoder, mode byte) error {
	if e.before.LogBytes[format.Rows]+r.size > e.MaxLogBytes/4*3 {
		return fmt.Errorf("the log has no room for the %d MiB of the database", r.size>>20)
	}
	rows, err := r.tail.rebuildAltered(slices.Concat(r.since, r.tail.ready[format.Rows]), r.view())
	if err != nil {
		return err
	}
	e.round.segment[format.Rows] = 0 // so that the mark begins a segment
	write := e.writer(format.Rows, mode, 0)
	if err := write(renewalMark, false); err != nil {
		return err
	}
	if err := r.restate(write); err != nil {
		return err
	}
	return encodeAll(rows, write)
}

// skipToRenewal removes from a view of all rows what precedes the last renewal.
func (v *view) skipToRenewal() error {
	const markBytes = 128 // at least those of its record
	var records format.Scanner
	for i, seg := range slices.Backward(v.segments) {
		records.Reset(v.files[i], format.HeaderBytes, min(seg.Size, format.HeaderBytes+markBytes))
		r, err := records.Next()
		if err != nil {
			return fmt.Errorf("read %s: %w", v.files[i].Name(), err)
		}
		if r == nil || !bytes.Equal(r.Payload(), renewalMark) || r.LSN() < v.snapshotLSN {
			continue
		}
		(&view{files: slices.Clone(v.files[:i]), snapshot: v.snapshot}).Close()
		v.segments, v.files, v.snapshot, v.snapshotLSN, v.renewed = v.segments[i:], v.files[i:], nil, r.LSN(), true
		break
	}
	return nil
}
