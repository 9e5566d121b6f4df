package consensus

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/hashicorp/raft"
)

// Stores are where Raft keeps its state.
type Stores struct {
	Log       raft.LogStore // must call KeepTerms before it stores anything
	Stable    raft.StableStore
	Snapshots raft.SnapshotStore
	// Epoch is the highest epoch that is known from elsewhere. Raft starts in this term or a
	// later one.
	Epoch protocol.Epoch
}

// maxTermRaise bounds how far Raft's term is raised at a start. A damaged floor must not use up
// the terms of the whole cluster.
const maxTermRaise = 1 << 20

// dropCoveredLog empties a log that ends before last, the last index of Raft's state. A crash
// leaves such a log between the storing of a received snapshot and the deletion of the entries
// that it covers. The next entry would then follow a gap, which the store refuses.
func dropCoveredLog(log raft.LogStore, last uint64) error {
	first, err := log.FirstIndex()
	if err != nil {
		return err
	}
	end, err := log.LastIndex()
	if err != nil || end == 0 || end >= last {
		return err
	}
	return log.DeleteRange(first, end)
}

// raiseTerm raises Raft's stored term to at least term.
//
// Raft's state can be lost, or restored from a backup, while the floor and the database
// remain. No leader of a term up to theirs can be primary, so the cluster would otherwise
// hold one election for each of these terms.
//
// A term may rise at any time. This node has not voted in the new one, because it would have
// stored that term before its vote.
func raiseTerm(stable raft.StableStore, term uint64) error {
	current, err := storedTerm(stable)
	if err != nil {
		return err
	}
	if term <= current || term-current > maxTermRaise {
		return nil
	}
	return stable.SetUint64(keyCurrentTerm, term)
}

// Progress returns Raft's term and last index.
func (s Stores) Progress() (term, last uint64, err error) {
	if term, err = storedTerm(s.Stable); err != nil {
		return 0, 0, err
	}
	if last, err = s.Log.LastIndex(); err != nil {
		return 0, 0, err
	}
	kept, err := s.Snapshots.List()
	if err == nil && len(kept) > 0 {
		last = max(last, kept[0].Index)
	}
	return term, last, err
}

// Replace replaces everything in the stores by a snapshot of that index and term, which write
// writes. Raft must not run. After a crash the stores have either the old contents, or those that
// Start expects.
func (s Stores) Replace(index, term uint64, voters raft.Configuration, write func(io.Writer) error) error {
	if err := s.Stable.SetUint64(keyCurrentTerm, term); err != nil {
		return err
	}
	sink, err := s.Snapshots.Create(raft.SnapshotVersionMax, index, term, voters, index, peerNames)
	if err != nil {
		return err
	}
	if err := write(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	if err := sink.Close(); err != nil {
		return err
	}
	return dropCoveredLog(s.Log, index)
}

// Replace is Stores.Replace for a Raft that runs. Raft installs the snapshot like that of a leader, and follows nobody
// afterwards. The index must be above that of its log.
func (c *Consensus) Replace(ctx context.Context, index, term uint64, members raft.Configuration,
	write func(io.Writer) error) error {
	var data bytes.Buffer
	if err := write(&data); err != nil {
		return err
	}
	answer := make(chan raft.RPCResponse, 1)
	rpc := raft.RPC{Reader: &data, RespChan: answer, Command: &raft.InstallSnapshotRequest{RPCHeader: header,
		SnapshotVersion: raft.SnapshotVersionMax, Term: max(term, c.Raft().CurrentTerm()), LastLogIndex: index,
		LastLogTerm: term, Configuration: raft.EncodeConfiguration(members), ConfigurationIndex: index,
		Size: int64(data.Len())}}
	for own := c.transport.inbox.own; ; own = nil {
		select {
		case own <- rpc:
		case reply := <-answer:
			if done, is := reply.Response.(*raft.InstallSnapshotResponse); reply.Error == nil && (!is || !done.Success) {
				return errors.New("Raft has gone on to a later term")
			}
			return reply.Error
		case <-c.done:
			return failover.ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("%w: Raft does not answer: %w", failover.ErrOutcomeUnknown, context.Cause(ctx))
		}
	}
}

func storedTerm(stable raft.StableStore) (uint64, error) {
	term, err := stable.GetUint64(keyCurrentTerm)
	if err != nil && err.Error() != "not found" { // as hashicorp/raft reads it
		return 0, err
	}
	return term, nil
}

// keyCurrentTerm is where hashicorp/raft stores its term.
var keyCurrentTerm = []byte("CurrentTerm")
