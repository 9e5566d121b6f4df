package replog

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// maxConns limits accepted connections; others are closed immediately.
const maxConns = 128

// listen accepts replicas until the listener is closed.
func (db *DB) listen() {
	for {
		conn, err := db.cfg.Listener.Accept()
		if errors.Is(err, net.ErrClosed) || db.ctx.Err() != nil {
			if conn != nil {
				hangUp(conn)
			}
			return
		}
		if err != nil {
			db.log.Warn("accept a replica", "error", err)
			timer := time.NewTimer(pace.Tick)
			select {
			case <-timer.C:
			case <-db.ctx.Done():
				timer.Stop()
			}
			continue
		}
		if !db.keep(conn) {
			hangUp(conn)
			continue
		}
		db.wg.Go(func() {
			defer db.drop(conn)
			if err := db.serve(paced(conn)); err != nil {
				db.log.Debug("stream to a replica ended", "remote", conn.RemoteAddr(), "error", err)
			}
		})
	}
}

// paced returns conn with deadlines that follow progress, if it offers them. A frame may need longer than
// PeerTimeout on a slow link.
func paced(conn net.Conn) net.Conn {
	if c, offers := conn.(interface{ Paced() net.Conn }); offers {
		return c.Paced()
	}
	return conn
}

func (db *DB) keep(conn net.Conn) bool {
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.closed || len(db.conns) >= maxConns {
		return false
	}
	db.conns[conn] = struct{}{}
	return true
}

func (db *DB) drop(conn net.Conn) {
	hangUp(conn)
	db.mu.Lock()
	defer db.mu.Unlock()
	delete(db.conns, conn)
}

// hangUp closes a connection immediately. Close alone would first send a TLS alert, and
// wait for seconds if the peer is stopped.
func hangUp(conn net.Conn) {
	if c, ok := conn.(interface{ NetConn() net.Conn }); ok {
		c.NetConn().Close()
	}
	conn.Close()
}

// isNode returns an error if the peer's certificate names another node. Without
// certificates it accepts every peer.
func isNode(conn net.Conn, node protocol.NodeID) error {
	c, ok := conn.(interface{ PeerNode() protocol.NodeID })
	if !ok || c.PeerNode() == protocol.NoNode || c.PeerNode() == node {
		return nil
	}
	return fmt.Errorf("the certificate is that of node %d, want node %d", c.PeerNode(), node)
}

// session is the primary's side of a replica's stream.
type session struct {
	primacy *primacy
	node    protocol.NodeID
	conn    net.Conn
	in      *bufio.Reader
	next    protocol.LSN // to be sent
	acked   signal       // an ack has arrived
	open    atomic.Int32 // batches that are not acknowledged
	stamp   atomic.Int64 // the last stamp of the replica
	done    chan struct{}
	out     []byte
}

// serve handles the connection of one replica.
func (db *DB) serve(conn net.Conn) error {
	deadline := time.Now().Add(db.peerTimeout())
	if err := conn.SetDeadline(deadline); err != nil {
		return err
	}
	in := bufio.NewReaderSize(conn, 4<<10)
	if head, _ := in.Peek(frameHeader); len(head) == frameHeader && head[4] == frameAlert && db.cfg.Alerted != nil {
		db.cfg.Alerted()
		return nil
	}
	var buf []byte
	p, err := readFrame(in, frameHello, helloBytes, &buf)
	if err != nil {
		return err
	}
	h, err := parseHello(p)
	if err != nil {
		return err
	}
	if err := isNode(conn, h.node); err != nil {
		return err
	}
	s := &session{node: h.node, next: h.position.LSN + 1, conn: conn, in: in, done: make(chan struct{})}
	if err := s.enter(db, h); errors.Is(err, errNeedsCopy) {
		return s.sendCopy(db.Contents().ID)
	} else if err != nil {
		db.mu.Lock()
		var epoch protocol.Epoch
		if db.primacy != nil {
			epoch = db.primacy.epoch
		}
		db.mu.Unlock()
		_, writeErr := conn.Write(appendWelcome(nil, welcome{status: welcomeRefused, epoch: epoch, reason: err.Error()}))
		return errors.Join(err, writeErr)
	}
	defer s.leave()
	accepted := welcome{status: welcomeOK, epoch: s.primacy.epoch,
		reason: db.Contents().ID + " " + db.sample(h.position.LSN)}
	if _, err := conn.Write(appendWelcome(nil, accepted)); err != nil {
		return err
	}
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return err
	}
	reading := make(chan error, 1)
	go func() {
		err := s.readAcks()
		close(s.done)
		hangUp(conn)
		reading <- err
	}()
	err = s.stream()
	hangUp(conn)
	return errors.Join(err, <-reading)
}

// enter makes s the session of its node in the current primacy. The replica must follow
// exactly this epoch, and its log must be a prefix of this one. Its records count towards a
// quorum from its first ack on, because it compares the identities of the databases before that.
func (s *session) enter(db *DB, h hello) error {
	own := db.wal.ownLineage()
	db.mu.Lock()
	defer db.mu.Unlock()
	p := db.primacy
	switch {
	case p == nil || !p.alive():
		return fmt.Errorf("%w", ErrNotPrimary)
	case h.epoch != p.epoch:
		return fmt.Errorf("%w: you follow epoch %d, this is the primary of epoch %d", ErrStaleEpoch, h.epoch, p.epoch)
	case h.node == protocol.NoNode || h.node == db.cfg.NodeID:
		return fmt.Errorf("node ID %d is not the ID of another node", h.node)
	case own.EpochAt(h.position.LSN) != h.position.Timeline:
		return fmt.Errorf("your log ends at %v, which is not in this log: cut it to the lineage first", h.position)
	}
	if old := p.sessions[h.node]; old != nil {
		hangUp(old.conn)
	}
	s.primacy = p
	if s.next < db.wal.firstLSN() {
		return errNeedsCopy
	}
	p.sessions[h.node] = s
	p.acked[h.node] = min(max(p.acked[h.node], p.begin-1), h.position.LSN)
	return nil
}

func (s *session) leave() {
	s.primacy.db.mu.Lock()
	defer s.primacy.db.mu.Unlock()
	if s.primacy.sessions[s.node] == s {
		delete(s.primacy.sessions, s.node)
		s.primacy.lostReplica = time.Now()
	}
}

// readAcks handles acks until the connection ends.
func (s *session) readAcks() error {
	var buf []byte
	db := s.primacy.db
	for {
		if err := s.conn.SetReadDeadline(time.Now().Add(db.peerTimeout(s.node))); err != nil {
			return err
		}
		p, err := readFrame(s.in, frameAck, ackBytes, &buf)
		if err != nil {
			return err
		}
		a, err := parseAck(p)
		if err != nil {
			return err
		}
		if err := s.count(a); err != nil {
			return err
		}
		if s.open.Add(-1) < 0 {
			return fmt.Errorf("%w: an ack without a batch", errWire)
		}
		s.acked.broadcast()
	}
}

// count handles one ack. It returns an error if the ack is of another epoch, goes beyond
// the log, or goes back.
func (s *session) count(a ack) error {
	db := s.primacy.db
	db.mu.Lock()
	defer db.mu.Unlock()
	last, err := db.wal.position()
	if err != nil {
		return err
	}
	if offered := s.primacy.offered; len(offered) > 0 {
		last = offered[len(offered)-1].Position()
	}
	switch {
	case !s.primacy.alive() || s.primacy.sessions[s.node] != s:
		return errNotFollowing
	case a.epoch != s.primacy.epoch:
		return fmt.Errorf("%w: an ack of epoch %d in epoch %d", ErrStaleEpoch, a.epoch, s.primacy.epoch)
	case a.flushed > last.LSN || a.flushed < s.primacy.acked[s.node]:
		return fmt.Errorf("%w: an ack of lsn %d after %d, with %d written", errWire, a.flushed, s.primacy.acked[s.node],
			last.LSN)
	}
	s.stamp.Store(int64(a.stamp))
	if a.flushed > s.primacy.acked[s.node] {
		s.primacy.acked[s.node] = a.flushed
		db.advanceCommit(s.primacy)
	}
	return nil
}

// stream sends flushed and offered records in order, and keep-alives when there are none.
func (s *session) stream() error {
	db := s.primacy.db
	tick := time.NewTimer(pace.Next(db.cfg.NodeID, db.cfg.KeepAlive))
	defer tick.Stop()
	idle := false // a keep-alive is due
	for first := true; ; first = false {
		flushed, answered := db.flushed.wait(), s.acked.wait()
		room := int(s.open.Load()) < db.window(s.node)
		var records []Record
		if room {
			var err error
			if records, err = db.wal.read(s.next, protocol.MaxLSN, maxBatchBytes); err != nil {
				return err
			}
			if len(records) == 0 {
				records = s.primacy.offeredFrom(s.next)
			}
		}
		if len(records) > 0 || room && (idle || first) {
			if err := s.send(records); err != nil {
				return err
			}
			s.next += protocol.LSN(len(records))
			idle = false
			continue
		}
		select {
		case <-flushed:
		case <-answered:
		case <-tick.C:
			tick.Reset(pace.Next(db.cfg.NodeID, db.cfg.KeepAlive))
			idle = true
		case <-s.done:
			return nil
		case <-s.primacy.ctx.Done():
			return errNotFollowing
		}
	}
}

// send sends one batch, unless the primacy is over.
func (s *session) send(records []Record) error {
	db := s.primacy.db
	m := batch{epoch: s.primacy.epoch, records: records}
	// The order matters: stamp, guard, commit. Then the committed records include every
	// write that was acknowledged before the stamp.
	stamp := s.stamp.Load()
	if s.primacy.guard.Check(s.primacy.epoch) == nil {
		m.echo = time.Duration(stamp)
	}
	db.mu.Lock()
	alive := s.primacy.alive()
	m.commit = db.commit
	db.mu.Unlock()
	if !alive {
		return errNotFollowing
	}
	s.open.Add(1)
	s.out = appendBatch(s.out, m)
	if err := s.conn.SetWriteDeadline(time.Now().Add(db.peerTimeout(s.node))); err != nil {
		return err
	}
	_, err := s.conn.Write(s.out)
	return err
}
