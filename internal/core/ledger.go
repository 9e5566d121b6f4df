package core

import (
	"context"
	"maps"
	"math"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/protocol"
)

// allEpochs is above every epoch.
const allEpochs protocol.Epoch = math.MaxUint64

// Memo is what a state directory remembers of how far its node has come. With it, a node notices by itself that
// its database or Raft's log has gone back.
type Memo struct {
	Directory string `json:"identity"` // Identity.ID; the memo of another directory is ignored
	custody.Mark
	Committed uint64         `json:"committed,omitempty"` // an index of Raft's log that is committed
	Rewind    protocol.Epoch `json:"rewind,omitempty"`    // see custody.Copy
	Spared    protocol.Epoch `json:"spared,omitempty"`    // likewise
	// Followed is the last epoch whose primary the database was given, after it had told its position.
	Followed protocol.Epoch `json:"followed,omitempty"`
	// Original is the address at which the node ran when this directory, its clone, was started.
	Original string `json:"clone_of,omitempty"`
}

// report is the part of an introduction that comes from the ledger.
type report struct {
	Copy      *custody.Copy                    `json:"copy,omitempty"`   // nil: the database does not answer
	Unread    *custody.Copy                    `json:"unread,omitempty"` // what is known of it then
	Marks     map[protocol.NodeID]custody.Mark `json:"marks,omitempty"`
	Committed uint64                           `json:"committed,omitempty"`
	Trouble   string                           `json:"trouble,omitempty"`  // the text of Finding, for earlier releases
	Finding   findings.Finding                 `json:"finding,omitzero"`   // see Custodian.Trouble
	Discards  bool                             `json:"discards,omitempty"` // the database is a failover.Discarder

	// For `aiondb-ha recover`; see custody.View.
	Members map[protocol.NodeID]string `json:"members,omitempty"` // their HA addresses
	Voters  []protocol.NodeID          `json:"voters,omitempty"`
	Index   uint64                     `json:"index,omitempty"`
	Leader  protocol.NodeID            `json:"leader,omitempty"`
}

// ledger records what this node holds, and what it and the others have confirmed. It decides nothing, and calls no
// other owner. It is safe for concurrent use.
type ledger struct {
	*env

	mu        sync.Mutex // never held during a call of another part
	memo      Memo
	copy      custody.Copy // of this node, as last read
	unread    error        // why copy has no current position
	reads     uint64       // of the position that have ended
	marks     map[protocol.NodeID]custody.Mark
	trouble   findings.Finding // as the Custodian has last judged
	movedFrom string           // the address of the last start, until another node has answered

	saved Memo // owned by the start, and then by Custodian.keep
}

func (l *ledger) locked(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

// facts returns what is known about the epochs below a given one, and this node's copy at the same moment.
// unread is why the position of that copy is not current.
func (l *ledger) facts(below protocol.Epoch) (f custody.Facts, own custody.Copy, unread error) {
	confirmed := map[protocol.NodeID]protocol.Position{}
	l.locked(func() {
		for id, mark := range l.marks {
			confirmed[id] = mark.Position
		}
		confirmed[l.cfg.Local], own, unread = l.memo.Position, l.copy, l.unread
	})
	f = committedFacts(l.state(), below, time.Now())
	f.Confirmed = confirmed
	return f, own, unread
}

// readPosition asks the database for its position. It notes that as confirmed if the data is the cluster's.
func (l *ledger) readPosition(ctx context.Context) (protocol.Position, error) {
	var reads uint64
	l.locked(func() { reads = l.reads })
	position, err := l.cfg.Database.Position(ctx)
	now, kept := custody.Copy{Position: position}, position
	now.Upgraded = l.cfg.Identity.Joined && l.cfg.Memo == Memo{}
	if db, is := l.cfg.Database.(failover.Identifier); is {
		contents := db.Contents()
		now.Identifies, now.Database, now.Refusal = true, contents.ID, contents.Foreign
		if contents.Kept != nil && contents.Kept.Compare(position) < 0 {
			kept = *contents.Kept
		}
	}
	var advanced bool
	l.locked(func() {
		if reads != l.reads && (err != nil || l.unread == nil && position.Compare(l.copy.Position) < 0) {
			return // another read has overtaken this one
		}
		if err != nil {
			now.Position = protocol.Position{}
		} else if position.Timeline >= l.memo.Rewind {
			l.memo.Rewind = 0
		}
		if err != nil && l.memo.Position.LSN != 0 {
			now.Unread = max(l.memo.Position.Timeline, l.memo.Followed)
		} else if err == nil && position.Timeline >= l.memo.Spared {
			l.memo.Spared = 0
		}
		now.Spared = l.memo.Spared
		now.Fetched, now.Rewind = l.copy.Fetched || err == nil && now.Empty(), l.memo.Rewind
		l.copy, l.unread, l.reads = now, err, l.reads+1
		advanced = err == nil && kept.Compare(l.memo.Position) > 0
	})
	if advanced {
		if f, _, _ := l.facts(allEpochs); f.Owns(now) {
			l.confirm(kept)
		}
	}
	return position, err
}

// confirm raises the position that this node must have.
func (l *ledger) confirm(p protocol.Position) {
	l.locked(func() { l.memo.Position = custody.Later(l.memo.Position, p) })
}

// committed returns an index of Raft's log that is committed. A log that ends before it has lost entries, or
// could not win an election anyway.
func (l *ledger) committed() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.memo.Committed
}

// report returns this node's part of its introduction.
func (l *ledger) report(own Identity) *report {
	r := &report{}
	_, r.Discards = l.cfg.Database.(failover.Discarder)
	if l.raft.Raft() != nil {
		r.Members, r.Voters = l.raft.Addresses(), l.raft.Voters()
		r.Index = l.raft.Raft().LastIndex()
		r.Leader, _ = l.raft.Leader()
	}
	applied := l.fsm.Applied()
	l.mu.Lock()
	defer l.mu.Unlock()
	r.Marks, r.Committed, r.Trouble = maps.Clone(l.marks), max(l.memo.Committed, applied), l.trouble.Text
	r.Finding = l.trouble
	if own.Joined {
		r.Marks[l.cfg.Local] = l.memo.Mark
	}
	if l.unread == nil {
		r.Copy = new(l.copy)
	} else {
		r.Unread = new(l.copy)
	}
	return r
}

// learn takes over what another node of this cluster remembers.
func (l *ledger) learn(other introduction) {
	own := l.dir.own()
	if other.Custody == nil || !own.Joined || !own.fellow(other.Identity) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, mark := range other.Custody.Marks {
		l.marks[id] = l.marks[id].Merge(mark)
	}
	if mark := l.marks[l.cfg.Local]; mark.Since == l.memo.Since {
		l.memo.Position = custody.Later(l.memo.Position, mark.Position)
	}
	l.memo.Committed = max(l.memo.Committed, other.Custody.Committed)
}

// save stores the memo with a change, if it differs from the stored one. The change counts once it is durable.
func (l *ledger) save(change func(*Memo)) error {
	applied := l.fsm.Applied()
	var memo Memo
	l.locked(func() {
		l.memo.Committed = max(l.memo.Committed, applied)
		memo = l.memo
		if mark := l.marks[l.cfg.Local]; mark.Since == memo.Since { // this directory is the node by now
			memo.Starts = max(memo.Starts, mark.Starts)
		}
	})
	if change(&memo); memo == l.saved {
		return nil
	}
	if err := l.cfg.SaveMemo(memo); err != nil {
		return err
	}
	l.saved = memo
	l.locked(func() { l.memo.Starts, l.memo.Address = memo.Starts, memo.Address })
	return nil
}

// identified is told every identity of the directory, the first before any other call.
func (l *ledger) identified(own Identity) {
	cfg := &l.cfg
	cfg.Port.SetCluster(own.ClusterID())
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.memo.Directory != own.ID {
		if l.memo = (Memo{Directory: own.ID}); cfg.Memo.Directory == own.ID {
			l.memo = cfg.Memo
		}
		if l.memo.Address != cfg.Address {
			l.movedFrom = l.memo.Address
		}
	}
	if l.memo.Since != own.Since { // it has joined, or was recovered
		l.memo.Since, l.memo.Committed, l.memo.Original = own.Since, 0, ""
	}
}

// started counts this start. A node with a full disk starts uncounted.
func (l *ledger) started() {
	if err := l.save(func(m *Memo) { m.Starts, m.Address = m.Starts+1, l.cfg.Address }); err != nil {
		l.cfg.Logger.Warn("cannot store that this node was started", "error", err)
	}
}

// noteTrouble records why this node's disk does not count, and returns the last reason.
func (l *ledger) noteTrouble(now findings.Finding) (before findings.Finding) {
	l.locked(func() { before, l.trouble = l.trouble, now })
	return before
}

func (l *ledger) ownTrouble() (trouble findings.Finding) {
	l.locked(func() { trouble = l.trouble })
	return trouble
}

// noteRewind records that the data may be cut back to follow the primary of an epoch.
func (l *ledger) noteRewind(epoch protocol.Epoch) {
	l.locked(func() { l.memo.Rewind, l.copy.Rewind = epoch, epoch })
}

// noteFollowed records that the data was found fit to follow the primary of an epoch.
func (l *ledger) noteFollowed(epoch protocol.Epoch) { l.locked(func() { l.memo.Followed = epoch }) }

// noteSpared records that the database has kept a copy of the data that the recovery at an epoch has left out.
func (l *ledger) noteSpared(epoch protocol.Epoch) {
	l.locked(func() { l.memo.Spared, l.copy.Spared = epoch, epoch })
}

// starts returns what the other nodes remember of this node's starts, and what its directory does.
func (l *ledger) starts() (known, own custody.Mark) {
	l.locked(func() { known, own = l.marks[l.cfg.Local], l.memo.Mark })
	return known, own
}

// moved returns the address of the last start if that differs and has not been checked, and Memo.Original.
func (l *ledger) moved() (from, original string) {
	l.locked(func() { from, original = l.movedFrom, l.memo.Original })
	return from, original
}

// noteOriginal records the result of that check.
func (l *ledger) noteOriginal(address string) {
	l.locked(func() { l.movedFrom, l.memo.Original = "", address })
}
