package consensus

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// sendSnapshot sends a snapshot, and waits for the answer.
//
// The node gets no entries meanwhile. After a partition TCP may take minutes to go on, and the node has removed its
// part by then. So the call ends if the data stands still for that long and a heartbeat has failed since. A link
// that is only slow carries the heartbeats.
func (r *replication) sendSnapshot(id raft.ServerID, target raft.ServerAddress,
	args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	s := &sending{from: data, moved: time.Now()}
	defer s.end()
	out := newOutbox(r.outbox.Load().wanted, r.inner)
	defer out.abandon(context.Canceled)
	go func() {
		for {
			select {
			case <-out.wanted.Done():
				return
			case <-time.After(pace.Poll):
			}
			moved := s.lastMoved()
			if time.Since(moved) >= r.distance(id).Work() && r.absences.of(id).missed.After(moved) {
				out.abandon(errReceptionStalled)
			}
		}
	}()
	return exchange(out, func(inner Inner, id raft.ServerID, target raft.ServerAddress,
		args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse) error {
		return inner.InstallSnapshot(id, target, args, resp, s)
	}, id, target, args, resp)
}

// sending is the data of a snapshot that is being sent.
type sending struct {
	mu    sync.Mutex
	from  io.Reader // nil after end
	moved time.Time
}

// Read implements io.Reader.
func (s *sending) Read(buffer []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.from == nil {
		return 0, io.ErrClosedPipe
	}
	s.moved = time.Now()
	return s.from.Read(buffer)
}

func (s *sending) lastMoved() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.moved
}

// end keeps an abandoned call from reading a snapshot that Raft has closed.
func (s *sending) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.from = nil
}
