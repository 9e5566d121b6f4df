package ha

import (
	"context"
	"fmt"
	"io"
	"iter"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/protocol"
)

// DefaultRequestTimeout bounds a request whose context has no deadline.
const DefaultRequestTimeout = core.DefaultRequestTimeout

// Propose commits a command to the replicated state and returns what it changed. It may be
// called on any node, which forwards the command to the leader if necessary. The removal of
// a voter with data is refused and not committed. So is a setting that a Configurable database rejects.
//
// The error is a *fsm.RefusedError if the command was committed and refused. Keys under
// fsm.ReservedPrefix are refused, except in command.DeleteSetting.
// After ErrNoQuorum or ErrNotLeader nothing was done.
// After ErrOutcomeUnknown the command may have been committed, or may be committed later; an
// error can be both ErrNoQuorum and ErrOutcomeUnknown. If ctx is canceled, the error is
// context.Canceled, and ErrOutcomeUnknown too unless nothing was done.
func (n *Node) Propose(ctx context.Context, c command.Command) (fsm.Result, error) {
	if remove, is := c.(command.RemoveNode); is {
		if err := n.removable(remove.NodeID); err != nil {
			return fsm.Result{}, err
		}
	}
	if err := n.core.Settings.Check(ctx, c); err != nil {
		return fsm.Result{}, err
	}
	return n.core.Propose(ctx, c)
}

// removable returns an error for a voter with data. Without it, replicas could not find
// its database, but writes would still need its copy.
func (n *Node) removable(id protocol.NodeID) error {
	for _, node := range n.Nodes() {
		if node.NodeID == id && node.Voter && node.Role != protocol.RoleStandalone {
			return &fsm.RefusedError{Reason: fmt.Sprintf("node %d is a voter, and voters cannot be removed; "+
				"to keep it from becoming primary, run `aiondb-ha pause --node %d`", id, id)}
		}
	}
	return nil
}

// ProposeIf is Propose for a write that takes place only if the key has the given revision
// at that moment (fsm.Entry). Revision 0 means that the key must not exist. If the revision
// differs, the error is a *fsm.RevisionError and nothing was proposed.
//
// If the result says Changed, its Index is the new revision of the key. Otherwise the key
// had that value already, and keeps its revision.
//
// After ErrOutcomeUnknown, read the key. If its revision has changed, either this write or
// another one took place; the value shows which. If it has not, this write may still take
// place. A second ProposeIf with the same revision resolves that: of all conditional writes
// with one revision, at most one changes the key.
//
// Conditional writes of one key wait for each other, and plain writes of that key wait for
// them. Writes of other keys are not delayed. consensus.Consensus.ProposeIf explains why
// nothing can come between the check and the write.
func (n *Node) ProposeIf(ctx context.Context, write command.KvWrite, revision uint64) (fsm.Result, error) {
	return n.core.ProposeIf(ctx, write, revision)
}

// SaveSnapshot writes the replicated state to w, as a text file that ends with a checksum. With
// fsm.Linearizable it has every command whose Propose returned before.
func (n *Node) SaveSnapshot(ctx context.Context, c fsm.Consistency, w io.Writer) error {
	var view *fsm.State
	if _, err := n.core.Read(ctx, c, func(s *fsm.State) { view = s.Clone() }); err != nil {
		return err
	}
	return view.WriteSnapshot(w)
}

// Restore gives the replicated state the contents of a snapshot (fsm.ReadSnapshot), and returns
// how many commands that took. The nodes of the cluster and the keys under fsm.ReservedPrefix stay
// as they are, so the snapshot may come from another cluster.
//
// The contents change command by command, and clients can read and write meanwhile. After an
// error, call Restore again. If the restore cannot be complete, the error is a *fsm.RefusedError and nothing
// has changed. After the snapshot of another cluster, all keys have new revisions and watches end.
func (n *Node) Restore(ctx context.Context, from *fsm.State) (changed int, err error) {
	return n.core.Restore(ctx, from)
}

// RestoreWith is Restore with options.
func (n *Node) RestoreWith(ctx context.Context, from *fsm.State, o fsm.RestoreOptions) (changed int, err error) {
	return n.core.RestoreWith(ctx, from, o)
}

// Read calls read with the replicated state and returns how fresh it was. read must not
// block.
//
// With fsm.Linearizable the state reflects every command whose Propose returned before Read
// was called. That needs the leader, so Read can fail with ErrNoQuorum or ErrNotLeader. With
// fsm.Stale the state is what this node has.
//
// A linearizable answer stays correct when it is delivered late, for example because the
// process was stopped: it was current at some moment between question and answer. Answers
// of the primary's database, which rely on its lease, expire; see fencing.ValidFor.
func (n *Node) Read(ctx context.Context, c fsm.Consistency, read func(*fsm.State)) (fsm.Freshness, error) {
	return n.core.Read(ctx, c, read)
}

// Watch returns the updates of the replicated state after a place, in order and each of them once. They
// are those that this node has applied; without a quorum there are none. The zero Cursor means those
// from now on. To read the state and then watch it without a gap, use fsm.From with the index of the
// read plus 1. To continue later, on any node, use the Cursor of the last update.
//
// The iteration ends with an error, or with ctx and without one. The error is a *fsm.CompactedError if
// updates were missed. That happens to a loop that is slower than the cluster writes for long, and
// after an interruption: a node keeps at most fsm.MaxFeedSize bytes of updates, and after a restart only
// those since its last snapshot.
func (n *Node) Watch(ctx context.Context, filter fsm.Filter, after fsm.Cursor) iter.Seq2[fsm.Update, error] {
	return func(yield func(fsm.Update, error) bool) {
		watcher, err := n.core.FSM.Updates().Watch(filter, after)
		for err == nil {
			var updates []fsm.Update
			updates, err = watcher.Next(ctx)
			for _, u := range updates {
				if !yield(u, nil) {
					return
				}
			}
		}
		if ctx.Err() == nil {
			yield(fsm.Update{}, err)
		}
	}
}
