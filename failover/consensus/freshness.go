package consensus

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/fencing"
)

// freshness records how current the state machine of this node is: the latest time before
// which every acknowledged write is in it.
//
// For a leader, that is the last time at which a quorum followed it. Followers learn it with
// the heartbeats. The clocks of two nodes cannot be compared, so a follower puts a stamp from
// its own clock into each answer, and the leader returns it:
//
//	follower                               leader
//	answer with stamp s ─────────────────► arrives at r; a quorum followed the leader at q
//	                                       i: the last command that the leader has applied
//	s, r−q, i ◄─────────────────────────── next heartbeat
//	once i is applied: current at s−(r−q)
//
// A heartbeat or an answer that is delayed only makes that time earlier.
type freshness struct {
	process [stampSize / 2]byte // random; the clock may have started again since an earlier process

	mu       sync.Mutex
	at       time.Duration // 0: unknown
	next     claim         // replaces at once its index is applied
	arrivals map[raft.ServerID]arrival
}

// stampSize is the size of a stamp: half of it identifies the process, and the rest is its
// clock.
const stampSize = 16

// arrival is the latest stamp of a follower.
type arrival struct {
	stamp []byte
	at    time.Duration
}

// claim says that a state machine that has applied the command at index is current at at.
type claim struct {
	at    time.Duration
	index uint64
}

func newFreshness() *freshness {
	f := &freshness{arrivals: map[raft.ServerID]arrival{}}
	_, _ = rand.Read(f.process[:]) // never fails
	return f
}

// stamp returns a stamp with the time now.
func (f *freshness) stamp(now time.Duration) []byte {
	return binary.BigEndian.AppendUint64(bytes.Clone(f.process[:]), uint64(now))
}

// arrived records a stamp of a follower.
func (f *freshness) arrived(id raft.ServerID, stamp []byte, now time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(stamp) == stampSize {
		f.arrivals[id] = arrival{stamp, now}
	}
}

// note records that the state machine is current at at.
func (f *freshness) note(at time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.at = max(f.at, at)
}

// tell returns what the leader sends to a follower, nil if it has no stamp of it. A quorum
// followed the leader at confirmed, and the leader then had applied the command at index.
func (f *freshness) tell(id raft.ServerID, confirmed time.Duration, index uint64) []byte {
	f.mu.Lock()
	defer f.mu.Unlock()
	last, there := f.arrivals[id]
	if !there {
		return nil
	}
	message := binary.BigEndian.AppendUint64(bytes.Clone(last.stamp), uint64(max(0, last.at-confirmed)))
	return binary.BigEndian.AppendUint64(message, index)
}

// hear records what a leader has sent. applied is the index of the last command that this
// node has applied.
func (f *freshness) hear(message []byte, applied uint64) {
	if len(message) != stampSize+16 || !bytes.HasPrefix(message, f.process[:]) {
		return
	}
	numbers := message[len(f.process):]
	stamp, late := binary.BigEndian.Uint64(numbers), binary.BigEndian.Uint64(numbers[8:])
	heard := claim{time.Duration(stamp) - fencing.ExpiredAfter(time.Duration(late)), binary.BigEndian.Uint64(numbers[16:])}
	if heard.at <= 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.advance(applied)
	if f.next.at == 0 { // otherwise a busy leader would replace it again and again before it counts
		f.next = heard
	}
	f.advance(applied)
}

// advance lets next count if its index is applied. The caller holds mu.
func (f *freshness) advance(applied uint64) {
	if f.next.at != 0 && f.next.index <= applied {
		f.at, f.next = max(f.at, f.next.at), claim{}
	}
}

// current returns the latest time for which a state machine is known to be up to date, if it
// has applied all commands up to the index applied. It returns false if there is none.
func (f *freshness) current(applied uint64) (time.Duration, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.advance(applied)
	return f.at, f.at != 0
}

// currentAt is followedAt for a leader that has committed an entry of its own. Only then does
// its state machine have the writes of earlier leaders.
func (r *replication) currentAt() (time.Duration, bool) {
	<-r.running
	term := r.current().CurrentTerm()
	if r.proven.Load() != term {
		return 0, false
	}
	return r.lease.followedAt(term)
}

// withFreshness returns a heartbeat that says how current the state machine of its receiver
// is. It uses the field Leader, which Raft ignores when the header has an address.
func (r *replication) withFreshness(id raft.ServerID, heartbeat *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	at, leads := r.currentAt()
	if !leads || r.applied == nil {
		return heartbeat
	}
	r.fresh.note(at)
	out := *heartbeat
	out.Leader = r.fresh.tell(id, at, r.applied())
	return &out
}

// hear records that the leader has sent a message.
func (r *replication) hear(command *raft.AppendEntriesRequest) {
	if r.applied != nil {
		r.fresh.hear(command.Leader, r.applied())
	}
}

// stamped adds the time to an answer to AppendEntries; see freshness.
func (r *replication) stamped(reply raft.RPCResponse) raft.RPCResponse {
	if a, is := reply.Response.(*raft.AppendEntriesResponse); is {
		a.Addr = r.fresh.stamp(r.clock()) // Raft does not use this field of an answer
	}
	return reply
}

// CurrentAt returns the latest time, on the clock of the lease, before which every
// acknowledged write is in the state machine of this node. It returns false if that was never
// known.
func (c *Consensus) CurrentAt() (time.Duration, bool) {
	r := c.transport.replication
	if r.applied == nil {
		return 0, false
	}
	if at, leads := r.currentAt(); leads {
		r.fresh.note(at)
	}
	return r.fresh.current(r.applied())
}
