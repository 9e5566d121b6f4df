package jsonlstore

import (
	"time"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
)

// An append that has to write new room takes several times as long as one that fits. So the store uses the pauses
// between appends for that. Without pauses the disk has no time to spare, and the append that finds no room writes it.

const (
	// minPause is the shortest time between two appends that counts as a pause.
	minPause = time.Millisecond
	// pausesInARow is how many pauses make the store expect another one.
	pausesInARow = 2
	// roomPieceBytes is the least room that is written in one pause.
	roomPieceBytes = 64 << 10
)

// roomAhead is what a store needs to write room between appends. Store.mu guards it.
type roomAhead struct {
	timer  *time.Timer // calls growRoom; nil: not needed yet
	ended  time.Time   // the last append
	pauses int         // before consecutive appends, up to pausesInARow
	piece  int         // bytes to write; 0: none
}

// planRoom schedules growRoom if the room is half used, and the appends have pauses that are twice as long as an
// append. The last one began at start, and had batchBytes. A simulated disk gets no work in the background, so that its
// operations keep their order.
func (s *Store) planRoom(start time.Time, batchBytes int) {
	a, now := &s.ahead, time.Now()
	if start.Sub(a.ended) >= max(minPause, 2*now.Sub(start)) {
		a.pauses = min(a.pauses+1, pausesInARow)
	} else {
		a.pauses = 0
	}
	a.ended, a.piece = now, 0
	piece, left := max(roomPieceBytes, batchBytes+batchBytes/8), s.size-s.snap.Load().end
	if s.live.patrol == nil || a.pauses < pausesInARow || piece > s.room/2 || s.size > s.sealAt+int64(batchBytes) ||
		left >= int64(max(s.lastRoom/2, batchBytes)) {
		return
	}
	a.piece = piece
	if a.timer == nil {
		a.timer = time.AfterFunc(0, s.growRoom)
	} else {
		a.timer.Reset(0)
	}
}

// growRoom writes and syncs the planned piece of room. It leaves a file alone that another program has changed.
func (s *Store) growRoom() {
	if s.beginWrite() != nil {
		return
	}
	defer s.endWrite()
	cur, piece := s.snap.Load(), s.ahead.piece
	s.ahead.piece = 0
	if piece == 0 || s.cut != nil || s.Fault() != nil || !s.endsAsNoted(cur) || !named(cur.file, s.live.log) {
		return
	}
	s.size = logfile.MakeRoom(cur.file, s.size, piece)
	if err := cur.file.Sync(); err != nil {
		_ = s.latch(err) // the next write returns it
	}
}
