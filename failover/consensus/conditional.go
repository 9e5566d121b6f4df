package consensus

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/fsm/command"
)

// ProposeIf commits data, a KvWrite, if holds returns nil for the key at the moment of
// the write. No other write of the key comes between the check and the write. holds reads
// the state machine and must not block. If holds returns an error, nothing is proposed
// and ProposeIf returns that error, which was true at some moment during the call. The
// other results are those of Propose.
//
// The replicated commands have no conditions, so the leader checks before it proposes. No
// other write can come between, for these reasons:
//
//   - A proposal holds the lock of its key until Raft knows the outcome, even if the
//     caller has left. That ends with the leadership at the latest, and a leader without a
//     quorum steps down. Plain writes share the lock; a conditional one has it alone.
//   - holds runs under that lock, after an entry of this leader's own term was applied
//     here. So entries of earlier leaders are applied or lost. Earlier proposals of this
//     leader for the key are applied, or never got into its log, or the leadership is
//     over.
//   - The entry is appended in the term of the check or not at all; see KeepTerms. Within
//     a term only its leader appends. In another term, another leader may have written,
//     and this node may lead again without knowing it.
//   - A later leader either has the entry before all that it proposes itself, and applies
//     it before it checks anything. Or it does not have the entry, and the entry is lost.
//
// If holds returns an error, a quorum confirms afterwards that this node still leads in the
// term of the check. So the error is correct.
func (c *Consensus) ProposeIf(ctx context.Context, data []byte, holds func() error) (response any,
	index uint64, err error) {
	keys, err := writtenKeys(data)
	if err != nil {
		return nil, 0, err
	}
	if len(keys) != 1 {
		return nil, 0, errors.New("only the write of one key can depend on a revision")
	}
	unlock, err := c.keys.lock(ctx, c.done, keys[0], true)
	if err != nil {
		return nil, 0, err
	}
	term, err := c.ownTerm(ctx)
	if err != nil {
		unlock()
		return nil, 0, fmt.Errorf("check the key: %w", err)
	}
	if no := holds(); no != nil {
		unlock() // later writes do not change that it was true
		if _, err := c.ReadIndex(ctx); err != nil {
			return nil, 0, fmt.Errorf("check the key: %w", err)
		}
		if c.Raft().CurrentTerm() != term {
			return nil, 0, fmt.Errorf("check the key: %w", c.notLeader())
		}
		return nil, 0, no
	}
	return c.apply(ctx, proposal{data: data, term: term}, unlock)()
}

// writtenKeys returns the keys that a command writes, ascending.
func writtenKeys(data []byte) ([]string, error) {
	keys, err := command.WrittenKeys(data)
	if err != nil {
		return nil, fmt.Errorf("not a command: %w", err) // it would halt every state machine
	}
	return keys, nil
}

// termMark starts the extensions of an entry that must get a certain term. The term
// follows, as u64 LE.
const termMark = "aiondb-ha/term:"

// errOtherTerm is returned for entries that were not appended.
var errOtherTerm = errors.New("the term in which the write was checked is over")

// KeepTerms rejects entries that Raft is about to append in another term than ProposeIf
// needs. The log store must call it before it stores any entry. If it returns an error, the
// store must return that error and store none of the entries. Otherwise KeepTerms removes
// the mark from the entries, so that it is neither stored nor replicated.
//
// Raft appends a proposal in the term that it leads when it takes the proposal up. Only
// here is that term known while nothing has been done yet. The error makes Raft give up the
// leadership that it has just won. That is rare: the proposal must wait between check and
// append while another node leads.
func KeepTerms(logs ...*raft.Log) error {
	for _, l := range logs {
		if text, marked := bytes.CutPrefix(l.Extensions, []byte(termMark)); marked &&
			(len(text) != 8 || binary.LittleEndian.Uint64(text) != l.Term) {
			return fmt.Errorf("entry %d of term %d: %w", l.Index, l.Term, errOtherTerm)
		}
	}
	for _, l := range logs {
		if bytes.HasPrefix(l.Extensions, []byte(termMark)) {
			l.Extensions = nil
		}
	}
	return nil
}
