package replog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// copyFrameBytes limits a frame of a copy.
	copyFrameBytes = 256 << 10
	// copyTimeout is how long a copy may stall. Both sides wait for their disks.
	copyTimeout = pace.PatienceLong
)

var (
	errNeedsCopy = errors.New("the replica needs records that are compacted")
	errCopied    = errors.New("the copy is complete, and the log after it comes next")
)

// sendCopy sends the state of the Machine in place of a stream. The replica connects again afterwards.
func (s *session) sendCopy(identity string) error {
	p := s.primacy
	defer context.AfterFunc(p.ctx, func() { hangUp(s.conn) })()
	send := func(frame []byte) error {
		p.db.mu.Lock()
		p.copyingUntil = time.Now().Add(copyTimeout)
		p.db.mu.Unlock()
		if err := s.conn.SetWriteDeadline(time.Now().Add(copyTimeout)); err != nil {
			return err
		}
		_, err := s.conn.Write(frame)
		return err
	}
	if err := send(appendWelcome(nil, welcome{status: welcomeCopy, epoch: p.epoch, reason: identity})); err != nil {
		return err
	}
	state, size, err := p.db.cfg.Machine.Export()
	if err != nil {
		return err
	}
	defer state.Close()
	buf := make([]byte, copyFrameBytes)
	for {
		n, err := io.ReadFull(state, buf)
		if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			return err
		}
		s.out = appendCopy(s.out, size, buf[:n])
		if err := send(s.out); err != nil || n == 0 {
			return err
		}
	}
}

// copyReader reads the frames of a copy, and publishes the progress.
type copyReader struct {
	s     *replicaStream
	rest  []byte
	done  int64
	ended bool
}

// Read implements io.Reader.
func (r *copyReader) Read(p []byte) (int, error) {
	if len(r.rest) == 0 && !r.ended {
		if err := r.next(); err != nil {
			return 0, fmt.Errorf("the copy broke off after %d bytes: %s", r.done, err.Error()) // never io.EOF
		}
	}
	if r.ended {
		return 0, io.EOF
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

func (r *copyReader) next() error {
	if err := r.s.conn.SetReadDeadline(time.Now().Add(copyTimeout)); err != nil {
		return err
	}
	p, err := readFrame(r.s.in, frameCopy, copyHeader+copyFrameBytes, &r.s.frame)
	if err != nil {
		return err
	}
	var total int64
	if total, r.rest, err = parseCopy(p); err != nil {
		return err
	}
	r.done, r.ended = r.done+int64(len(r.rest)), len(r.rest) == 0
	r.s.db.copying.Store(&failover.CopyProgress{DoneBytes: r.done, TotalBytes: total})
	return nil
}

// receiveCopy replaces the Machine and the log by the primary's state. It returns errCopied on success.
func (s *replicaStream) receiveCopy() error {
	db := s.db
	db.compaction.mu.Lock()
	defer db.compaction.mu.Unlock()
	defer db.copying.Store(nil)
	in := &copyReader{s: s}
	received, err := db.cfg.Machine.Import(in)
	if err == nil {
		err = s.install(received)
	}
	if err != nil {
		return fmt.Errorf("copy the database from node %d: %w", s.primary, err)
	}
	db.log.Info("copied the database", "primary", s.primary, "bytes", in.done, "position", Last(received.Lineage))
	return errCopied
}

// install switches to a copy that contains every record of this node. It checks the fence like a batch does.
func (s *replicaStream) install(received Copy) error {
	db := s.db
	if err := db.append.lock(s.ctx); err != nil {
		received.Drop()
		return err
	}
	defer db.append.unlock()
	if err := errors.Join(s.mayWrite(), s.checkCopy(received.Lineage)); err != nil {
		received.Drop()
		return err
	}
	db.applying.Lock()
	defer db.applying.Unlock()
	err := received.Install()
	if err == nil {
		err = db.startAt(received.Lineage)
	}
	if err != nil {
		err = db.wal.fail(err)
		db.fail(err)
	}
	return err
}

// checkCopy accepts a state on the followed timeline that continues the log of this node.
func (s *replicaStream) checkCopy(copied protocol.Lineage) error {
	if err := copied.Valid(); err != nil {
		return err
	}
	own, end := s.db.wal.ownLineage(), Last(copied)
	if last := Last(own); s.lineage.CommonPrefix(copied) != end.LSN || copied.CommonPrefix(own) != last.LSN {
		return fmt.Errorf("%w: a copy at %v does not continue %v on timeline %d", errWire, end, last, s.epoch)
	}
	return nil
}
