package mirror

import (
	"errors"
	"os"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// writeBytes is how much a logWriter collects for one write.
const writeBytes = 256 << 10

// logWriter writes a log for a server that has not read it yet.
type logWriter struct {
	dir   directory
	log   format.Log
	mode  byte
	chain format.Chain

	number  uint64 // of the last segment
	size    int64  // of that segment; 0: the next record begins another
	pending []byte
}

func (w *logWriter) write(p format.Payload, _ bool) error {
	if w.size == 0 || w.size+int64(len(p)) > format.SegmentBytes {
		if err := w.rotate(); err != nil {
			return err
		}
	}
	before := len(w.pending)
	w.pending = w.chain.Encode(w.pending, w.mode, p)
	if w.size += int64(len(w.pending) - before); len(w.pending) < writeBytes {
		return nil
	}
	return w.flush()
}

func (w *logWriter) rotate() error {
	err := w.flush()
	w.number, w.size, w.pending = w.number+1, format.HeaderBytes, format.Header(w.mode)
	return err
}

func (w *logWriter) flush() error {
	if len(w.pending) == 0 {
		return nil
	}
	file, err := os.OpenFile(w.dir.path(w.log.Segment(w.number)), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(w.pending)
	w.pending = w.pending[:0]
	return errors.Join(err, file.Close())
}

// seal ends the log with an empty segment, and returns the place at which a server will append. If the mode is
// unknown, the server creates that segment itself. A server that has not read the log does not continue its LSNs.
func (w *logWriter) seal() (place, error) {
	at := place{number: w.number + 1, offset: format.HeaderBytes, chain: w.chain}
	if w.mode == 0 {
		return at, nil
	}
	return at, errors.Join(w.rotate(), w.flush())
}
