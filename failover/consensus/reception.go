package consensus

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

var (
	// The file of such a snapshot is removed. The leader sends it again, or another leader does.
	errReceptionStalled  = errors.New("the data of the snapshot stands still")
	errReceptionReplaced = errors.New("replaced by a newer snapshot")
)

// reception is a snapshot that a leader sends to this node.
//
// hashicorp/raft copies a snapshot from the connection in its main loop, without a
// deadline. If the sender stops in the middle, the node neither hears a new leader nor
// votes. So Transport receives the data first, into a sink of the node's snapshot store,
// and passes only complete snapshots to Raft. Raft's main loop then gets that sink from
// snapshots and writes nothing. The state is read from the data as it arrives, so
// the main loop does not wait for that either.
type reception struct {
	rpc      raft.RPC
	request  *raft.InstallSnapshotRequest
	patience func() time.Duration // for the next data
	restore  func() error         // makes the snapshot the state of the FSM; nil: Raft reads the snapshot

	mu     sync.Mutex
	sink   raft.SnapshotSink // nil: not needed, removed, or passed to Raft
	failed error             // why sink was removed
	stall  *time.Timer       // ends the reception; reset by every write
}

// Write stores data of the snapshot.
func (r *reception) Write(data []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.sink == nil {
		return 0, r.failed
	}
	r.stall.Reset(r.patience())
	return r.sink.Write(data)
}

// discard removes what has been received, unless Raft has it.
func (r *reception) discard(reason error) {
	r.mu.Lock()
	sink := r.sink
	if sink != nil {
		r.stall.Stop()
		r.sink, r.failed = nil, reason
	}
	r.mu.Unlock()
	if sink != nil {
		_ = sink.Cancel() // syncs the file first, so it may take long
	}
}

// err returns why the data was removed, nil if it was not.
func (r *reception) err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failed
}

// take returns the sink and leaves it to the caller. It returns nil if there is none.
func (r *reception) take() raft.SnapshotSink {
	r.mu.Lock()
	defer r.mu.Unlock()
	sink := r.sink
	r.sink = nil
	return sink
}

// copy stores the data until it is complete, and lets state read it.
func (r *reception) copy(state restorePreparer) error {
	var to io.Writer = r
	read := func(error) error { return nil }
	if state != nil {
		data, copied := io.Pipe()
		result := make(chan error, 1)
		go func() {
			var err error
			r.restore, err = state.PrepareRestore(data)
			_ = data.CloseWithError(err)
			result <- err
		}()
		to = io.MultiWriter(r, copied)
		read = func(err error) error {
			_ = copied.CloseWithError(err)
			return <-result
		}
	}
	n, err := io.Copy(to, r.rpc.Reader)
	if unread := read(err); err == nil {
		err = unread
	}
	if err != nil {
		return err
	}
	if n != r.request.Size {
		return fmt.Errorf("%w: %d of %d bytes", io.ErrUnexpectedEOF, n, r.request.Size)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stall.Stop()
	if sink, can := r.sink.(interface{ Sync() error }); can {
		return sink.Sync() // Raft syncs it again in its main loop, but then there is nothing left to write
	}
	return r.failed
}

// restorePreparer is an FSM that can read a snapshot before it replaces its state.
type restorePreparer interface {
	PrepareRestore(from io.Reader) (restore func() error, err error)
}
