package mirror

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/replog"
	"github.com/aiondb/aiondb-ha/protocol"
)

// trialName is the data directory of a server that proves an adoption or a plain directory.
const trialName = ".trial"

// Adopt creates a database in the new directory dir from the data directory of a stopped server, which it only
// reads. The database is at LSN 1 of timeline 0. Equal directories result in the same identity.
//
// start must start a server in the directory that it gets, which has what the first primary's server will find.
func Adopt(dir, from string, start func(dataDir string) error) (Findings, error) {
	m := New(dir)
	f, err := m.adopt(from)
	if err != nil {
		return f, err
	}
	trial := filepath.Join(dir, trialName)
	if _, err = m.Stage(trial); err == nil {
		err = start(trial)
	}
	return f, errors.Join(err, os.RemoveAll(trial))
}

func (m *Mirror) adopt(from string) (f Findings, err error) {
	files, s := m.files, &m.state
	*s = state{Format: manifestFormat, Lineage: protocol.Lineage{{End: 1}}}
	storage, err := format.ReadStorage(from)
	if err = cmp.Or(err, files.create()); err != nil {
		return f, err
	}
	first := [format.Logs]uint64{1, 1}
	snapshot, lsn, err := copySnapshot(files.path(format.Snapshot), filepath.Join(from, format.Snapshot), 0)
	if err == nil {
		s.Snapshot, first[format.Rows] = snapshot, lsn
	} else if !errors.Is(err, fs.ErrNotExist) {
		return f, err
	}
	if f, err = Survey(from); err != nil {
		return f, err
	}
	identity := sha256.New()
	fmt.Fprintln(identity, s.Snapshot.Size, s.Snapshot.CRC32)
	r := round{out: func(change []byte) error {
		identity.Write(change)
		p, err := parsePart(change)
		return cmp.Or(err, s.addPart(p, files.append))
	}}
	r.add(pieceStorage, 0, storage)
	for l := range format.Logs {
		if err := adoptLog(&r, directory(from), l, first[l], f); err != nil {
			return f, err
		}
	}
	if err := r.finish(); err != nil {
		return f, err
	}
	if err := files.save(*s, state{}); err != nil {
		return f, err
	}
	return f, replog.WriteIdentity(m.dir, hex.EncodeToString(identity.Sum(nil)[:16]))
}

// adoptLog adds the records of a log from an LSN on. The catalog also gets the end of each dropped key, as early as
// possible, because a later index may take its name.
func adoptLog(to *round, from directory, l format.Log, first uint64, f Findings) error {
	var chain format.Chain
	return readLone(from, l, first, func(mode byte, r format.Record, p format.Payload) error {
		if l != format.Catalog || len(f.forgetAfter) == 0 {
			return to.record(l, mode, r, false)
		}
		err := to.record(l, mode, chain.Encode(nil, mode, p), false)
		if index, dropped := f.forgetAfter[r.LSN()]; dropped && err == nil {
			end := format.NewPayload(format.ForgetIndex, p.Transaction(), index)
			return to.record(l, mode, chain.Encode(nil, mode, end), false)
		}
		return err
	})
}

// readLone calls visit for the records of a stopped server's log from an LSN on. Like a server, it leaves out an
// incomplete last one.
func readLone(from directory, l format.Log, first uint64, visit func(byte, format.Record, format.Payload) error) error {
	numbers, err := l.Segments(string(from))
	if err != nil || len(numbers) == 0 {
		return cmp.Or(err, fmt.Errorf("%s has no log segment", from.path(l.Dir())))
	}
	last := numbers[len(numbers)-1]
	info, err := os.Stat(from.path(l.Segment(last)))
	if err != nil {
		return err
	}
	logs, found := source{dir: from}, false
	defer logs.Close()
	gap := fmt.Errorf("the log in %s lacks LSN %d, with which a recovery begins: an earlier segment or %s is missing",
		from.path(l.Dir()), first, format.Snapshot)
	err = logs.read(l, &place{number: numbers[0], offset: format.HeaderBytes}, end{last, info.Size()},
		func(mode byte, r format.Record) error {
			switch found = found || r.LSN() == first; {
			case found:
				p, err := payloadOf(l, r)
				if err != nil {
					return err
				}
				return visit(mode, r, p)
			case r.LSN() > first:
				return gap
			}
			return nil
		})
	if err == nil && !found && (first > 1 || numbers[0] > 1) {
		return gap
	}
	return err
}

// WritePlain is Still.WritePlain for a loaded mirror. The result has every whole round of the log, because a stopped
// node does not know which of the last ones were acknowledged.
func (m *Mirror) WritePlain(to string) (Login, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := &Still{dir: m.files, state: m.state, log: m.log, files: map[string]*os.File{}}
	defer s.Close()
	if err := s.open(); err != nil {
		return Login{}, err
	}
	return s.WritePlain(to, nil, io.Discard)
}

// VerifyPlain compares the checksums that a server keeps in its files. Its errors name the file.
func VerifyPlain(dataDir string) error {
	if _, err := format.ReadStorage(dataDir); err != nil {
		return err
	}
	if file, err := os.Open(filepath.Join(dataDir, format.Snapshot)); err == nil { // Survey reports other errors
		defer file.Close()
		size, _ := file.Seek(0, io.SeekEnd) // 0 is no snapshot's size
		if _, err := format.CopySnapshot(io.Discard, file, size, 0); err != nil {
			return fmt.Errorf("%s: %w", file.Name(), err)
		}
	}
	_, err := Survey(dataDir)
	return err
}

// ReadSchema returns the Schema in the data directory of a stopped server.
func ReadSchema(dataDir string) (*Schema, error) {
	schema := newSchema()
	take := newAssembler(format.Catalog).committing(func(t *transaction) error {
		schema.apply(t)
		return nil
	})
	return schema, readLone(directory(dataDir), format.Catalog, 1, func(_ byte, _ format.Record, p format.Payload) error {
		return take(p)
	})
}

// TryPlain calls start with a data directory that has the files of the result of WritePlain. A server can run there
// without changing that result.
func TryPlain(plain string, start func(dataDir string) error) (err error) {
	from, trial := directory(plain), directory(filepath.Join(plain, trialName))
	sizes, err := from.sizes()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(string(trial))) }()
	err = trial.create()
	for name, size := range sizes {
		if err != nil {
			return err
		}
		if size > format.HeaderBytes { // a server appends only to the empty last segments
			err = linkOrCopy(trial.path(name), from.path(name), size)
		} else {
			var header []byte
			header, err = os.ReadFile(from.path(name))
			err = cmp.Or(err, os.WriteFile(trial.path(name), header, 0o600))
		}
	}
	if err != nil {
		return err
	}
	return start(string(trial))
}
