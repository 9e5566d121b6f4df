package consensus

import (
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/internal/failstop"
	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/hashicorp/raft"
)

// snapshots receives snapshots beside Raft's main loop, and decides whether Raft installs them. It is also the
// snapshot store that Raft uses.
type snapshots struct {
	*host
	raft.SnapshotStore // set before Raft runs
	lease              *lease
	preparer           restorePreparer           // set before Raft runs; nil: Raft reads the snapshots
	receiving          *reception                // the latest; only the inbox uses it
	received           chan *reception           // complete snapshots
	complete           atomic.Pointer[reception] // the one that Raft installs, nil: none
	committed          atomic.Uint64             // index that was committed when Raft was last restarted
}

// receive receives the snapshot that follows rpc on its connection. The inbox calls it. The
// data arrives in a goroutine, which passes the complete snapshot to install. A newer
// reception ends an earlier one, because the sender of that may have stopped.
func (s *snapshots) receive(rpc raft.RPC, request *raft.InstallSnapshotRequest) {
	r := &reception{rpc: rpc, request: request,
		patience: func() time.Duration { return s.distance(raft.ServerID(request.ID)).Work() }}
	var previous *reception
	wanted := request.Term >= s.current().CurrentTerm() && !s.overtook(request) &&
		s.lease.barredFor(protocol.Epoch(request.Term)) == nil
	if wanted {
		previous, s.receiving = s.receiving, r
	}
	r.mu.Lock() // a newer reception waits for the sink before it removes it
	s.tasks.Go(func() {
		err := s.openSink(r, previous, wanted)
		r.mu.Unlock()
		if err == nil && wanted {
			err = r.copy(s.preparer)
		}
		_, _ = io.Copy(io.Discard, rpc.Reader) // the rest must not be read as the next message
		if err != nil {
			r.discard(err)
			s.refuse(rpc, fmt.Errorf("receive a snapshot: %w", err))
			return
		}
		select {
		case s.received <- r:
		case <-s.done:
			r.discard(raft.ErrTransportShutdown)
		}
	})
}

// openSink ends the previous reception and creates the sink of r. The caller holds r.mu.
func (s *snapshots) openSink(r, previous *reception, wanted bool) (err error) {
	if previous != nil {
		previous.discard(errReceptionReplaced)
	}
	q := r.request
	if q.SnapshotVersion < 1 { // it has no configuration
		return fmt.Errorf("unsupported version %d", q.SnapshotVersion)
	}
	configuration, err := failstop.DecodeConfiguration(q.Configuration)
	if err != nil || !wanted {
		return err
	}
	r.sink, err = s.SnapshotStore.Create(q.SnapshotVersion, q.LastLogIndex, q.LastLogTerm,
		configuration, q.ConfigurationIndex, peerNames)
	if err != nil {
		r.sink = nil
		return err
	}
	r.stall = time.AfterFunc(r.patience(), func() { r.discard(errReceptionStalled) })
	return nil
}

// install passes a complete snapshot to Raft and waits for the answer. It checks again
// whether Raft may have it, because this node has processed other messages meanwhile. It
// returns false when the transport is closed.
func (s *snapshots) install(r *reception, deliver delivery) bool {
	defer r.discard(nil)
	epoch := protocol.Epoch(r.request.Term)
	refused := s.lease.barredFor(epoch)
	if refused == nil {
		refused = s.log.settle(s.done)
	}
	if refused != nil {
		return s.refuse(r.rpc, refused)
	}
	if s.overtook(r.request) {
		return s.reply(r.rpc, s.lease.release(epoch, raft.RPCResponse{Response: &raft.InstallSnapshotResponse{
			RPCHeader: header, Term: r.request.Term, Success: true}}))
	}
	if err := r.err(); err != nil {
		return s.refuse(r.rpc, fmt.Errorf("receive a snapshot: %w", err))
	}
	s.complete.Store(r)
	defer s.complete.Store(nil)
	open := s.followSender(r.request) &&
		deliver(raft.RPC{Command: r.request, Reader: strings.NewReader("")}, r.rpc, epoch)
	now := s.current()
	has, last := max(now.AppliedIndex(), now.CommitIndex()), now.LastIndex()
	if first, err := s.log.FirstIndex(); err == nil && first == 0 && last > has {
		s.replaced.lacks(has, last)
	}
	return open
}

// followSender makes a candidate the follower of the leader that has sent a snapshot, with a heartbeat whose answer
// goes to nobody. hashicorp/raft records that leader and stays a candidate, which never forgets its leader, and so
// refuses all other candidates for good. followSender returns false when the transport is closed.
func (s *snapshots) followSender(request *raft.InstallSnapshotRequest) bool {
	return s.hand(raft.RPC{RespChan: make(chan raft.RPCResponse, 1),
		Command: &raft.AppendEntriesRequest{RPCHeader: request.RPCHeader, Term: request.Term, Leader: request.Leader}})
}

// overtook reports whether this node already has everything in a snapshot: it has committed that, or
// its log continues the snapshot. Such a snapshot was delayed or repeated, or the node has not heard yet
// that its entries are committed. hashicorp/raft would return to the state of the snapshot and delete
// later entries that it has confirmed. It would then claim to have entries that it lacks,
// and panic when it has to apply them.
func (s *snapshots) overtook(command *raft.InstallSnapshotRequest) bool {
	r := s.current()
	if command.Term < r.CurrentTerm() {
		return false
	}
	if command.LastLogIndex <= max(r.CommitIndex(), r.AppliedIndex(), s.committed.Load()) {
		return true
	}
	var last raft.Log
	return s.log.GetLog(command.LastLogIndex, &last) == nil && last.Term == command.LastLogTerm
}

// Create returns the sink of the snapshot that is being installed, or a new one for a
// snapshot of this node's own state. Their indexes differ: what is installed is ahead of
// this node's state.
func (s *snapshots) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	if r := s.complete.Load(); r != nil && r.request.LastLogIndex == index && r.request.LastLogTerm == term {
		if sink := r.take(); sink != nil {
			return completeSink{sink, r.request.Size}, nil
		}
	}
	return s.SnapshotStore.Create(version, index, term, configuration, configurationIndex, trans)
}

// completeSink is a sink that has all its data.
type completeSink struct {
	raft.SnapshotSink
	size int64
}

// ReadFrom returns the size of the data without reading. Raft copies the snapshot into the
// sink with io.Copy, which calls ReadFrom, and compares the result with the expected size.
func (s completeSink) ReadFrom(io.Reader) (int64, error) { return s.size, nil }
