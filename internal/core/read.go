package core

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

// readIndexHere returns the index of the last command that a read must reflect, if this
// node leads.
func (n *Node) readIndexHere(ctx context.Context) (uint64, error) {
	commit, err := n.Consensus.ReadIndex(ctx)
	if err != nil {
		return 0, err
	}
	return n.FSM.CommandIndex(n.cfg.Log, commit)
}

// Read calls read with the replicated state and returns how fresh it was. ha.Node.Read
// has the whole contract.
func (n *Node) Read(ctx context.Context, c fsm.Consistency, read func(*fsm.State)) (fsm.Freshness, error) {
	if c == fsm.Stale {
		return n.readStale(read), nil
	}
	var index uint64
	err := n.atLeader(ctx, request{
		what: "read",
		here: func(ctx context.Context) (err error) {
			index, err = n.readIndexHere(ctx)
			return err
		},
		forward: protocol.ForwardRequest{Kind: protocol.ForwardReadIndex},
		reply: func(payload []byte) error {
			if len(payload) != 8 {
				return fmt.Errorf("read index of %d bytes, want 8", len(payload))
			}
			index = binary.LittleEndian.Uint64(payload)
			return nil
		},
	})
	if err != nil {
		return fsm.Freshness{}, err
	}
	if err := n.FSM.Wait(ctx, index); err != nil {
		return fsm.Freshness{}, fmt.Errorf("catch up with the leader: %w", err)
	}
	var at uint64
	n.FSM.Read(func(s *fsm.State) {
		at = s.Revision()
		read(s)
	})
	return fsm.Freshness{Index: at}, nil
}

func (n *Node) readStale(read func(*fsm.State)) fsm.Freshness {
	f := fsm.Freshness{Stale: true, AgeMS: -1}
	at, known := n.Consensus.CurrentAt() // before the state is read, which may then be newer
	n.FSM.Read(func(s *fsm.State) {
		f.Index = s.Revision()
		read(s)
	})
	if known {
		f.AgeMS = (n.cfg.Clock() - at).Milliseconds() + 1 // rounded up
	}
	return f
}

// ContactAge returns how long ago, in ms, this node last heard from the leader; -1 if it never
// has. For the leader it is how long ago a quorum last followed it.
func (n *Node) ContactAge() int64 {
	last := n.Consensus.LastContact()
	if last.IsZero() {
		return -1
	}
	return time.Since(last).Milliseconds()
}
