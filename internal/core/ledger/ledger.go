// Package ledger records how far a node and the others have come, so that a disk that has gone back is noticed.
package ledger

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/protocol"
)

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

// Config is what a Ledger needs of its node.
type Config struct {
	Local      protocol.NodeID
	Address    string // of the HA port
	Joined     bool   // the directory took part in a cluster before this start
	Memo       Memo   // as last saved
	SaveMemo   func(Memo) error
	SetCluster func(id string) // tells the HA port which cluster the directory belongs to
	Database   failover.Database
	Logger     hclog.Logger
}

// Ledger records what this node holds, and what it and the others have confirmed. It decides nothing, and calls no
// other owner. It is safe for concurrent use.
type Ledger struct {
	cfg     Config
	cluster *metadata.Cluster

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

// New returns a Ledger that has not read the database yet.
func New(cfg Config, cluster *metadata.Cluster) *Ledger {
	return &Ledger{cfg: cfg, cluster: cluster, unread: failover.ErrStarting, marks: map[protocol.NodeID]custody.Mark{}}
}

func (l *Ledger) locked(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

// Facts returns what is known about the epochs below a given one, and this node's copy at the same moment.
// unread is why the position of that copy is not current.
func (l *Ledger) Facts(below protocol.Epoch) (f custody.Facts, own custody.Copy, unread error) {
	confirmed := map[protocol.NodeID]protocol.Position{}
	l.locked(func() {
		for id, mark := range l.marks {
			confirmed[id] = mark.Position
		}
		confirmed[l.cfg.Local], own, unread = l.memo.Position, l.copy, l.unread
	})
	f = metadata.Facts(l.cluster.State(), below, time.Now())
	f.Confirmed = confirmed
	return f, own, unread
}

// ReadPosition asks the database for its position. It notes that as confirmed if the data is the cluster's.
func (l *Ledger) ReadPosition(ctx context.Context) (protocol.Position, error) {
	var reads uint64
	l.locked(func() { reads = l.reads })
	position, err := l.cfg.Database.Position(ctx)
	now, kept := custody.Copy{Position: position}, position
	now.Upgraded = l.cfg.Joined && l.cfg.Memo == Memo{}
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
		if f, _, _ := l.Facts(metadata.AllEpochs); f.Owns(now) {
			l.Confirm(kept)
		}
	}
	return position, err
}

// Confirm raises the position that this node must have.
func (l *Ledger) Confirm(p protocol.Position) {
	l.locked(func() { l.memo.Position = custody.Later(l.memo.Position, p) })
}

// Committed returns an index of Raft's log that is committed. A log that ends before it has lost entries, or
// could not win an election anyway.
func (l *Ledger) Committed() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.memo.Committed
}

// Report returns this node's part of its introduction.
func (l *Ledger) Report(own directory.Identity) *peers.Holdings {
	r := &peers.Holdings{}
	_, r.Discards = l.cfg.Database.(failover.Discarder)
	if l.cluster.Raft.Raft() != nil {
		r.Members, r.Voters = l.cluster.Raft.Addresses(), l.cluster.Raft.Voters()
		r.Index = l.cluster.Raft.Raft().LastIndex()
		r.Leader, _ = l.cluster.Raft.Leader()
	}
	applied := l.cluster.FSM.Applied()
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

// Learn takes over what another node of this cluster remembers.
func (l *Ledger) Learn(other peers.Introduction) {
	own := l.cluster.Directory.Own()
	if other.Custody == nil || !own.Joined || !own.Fellow(other.Identity) {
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

// Save stores the memo with a change, if it differs from the stored one. The change counts once it is durable.
func (l *Ledger) Save(change func(*Memo)) error {
	applied := l.cluster.FSM.Applied()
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

// Identified is told every identity of the directory, the first before any other call.
func (l *Ledger) Identified(own directory.Identity) {
	cfg := &l.cfg
	cfg.SetCluster(own.ClusterID())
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

// Started counts this start. A node with a full disk starts uncounted.
func (l *Ledger) Started() {
	if err := l.Save(func(m *Memo) { m.Starts, m.Address = m.Starts+1, l.cfg.Address }); err != nil {
		l.cfg.Logger.Warn("cannot store that this node was started", "error", err)
	}
}

// NoteTrouble records why this node's disk does not count, and returns the last reason.
func (l *Ledger) NoteTrouble(now findings.Finding) (before findings.Finding) {
	l.locked(func() { before, l.trouble = l.trouble, now })
	return before
}

// OwnTrouble returns what NoteTrouble has last recorded.
func (l *Ledger) OwnTrouble() (trouble findings.Finding) {
	l.locked(func() { trouble = l.trouble })
	return trouble
}

// NoteRewind records that the data may be cut back to follow the primary of an epoch.
func (l *Ledger) NoteRewind(epoch protocol.Epoch) {
	l.locked(func() { l.memo.Rewind, l.copy.Rewind = epoch, epoch })
}

// NoteFollowed records that the data was found fit to follow the primary of an epoch.
func (l *Ledger) NoteFollowed(epoch protocol.Epoch) { l.locked(func() { l.memo.Followed = epoch }) }

// NoteSpared records that the database has kept a copy of the data that the recovery at an epoch has left out.
func (l *Ledger) NoteSpared(epoch protocol.Epoch) {
	l.locked(func() { l.memo.Spared, l.copy.Spared = epoch, epoch })
}

// Starts returns what the other nodes remember of this node's starts, and what its directory does.
func (l *Ledger) Starts() (known, own custody.Mark) {
	l.locked(func() { known, own = l.marks[l.cfg.Local], l.memo.Mark })
	return known, own
}

// Moved returns the address of the last start if that differs and has not been checked, and Memo.Original.
func (l *Ledger) Moved() (from, original string) {
	l.locked(func() { from, original = l.movedFrom, l.memo.Original })
	return from, original
}

// NoteOriginal records the result of that check.
func (l *Ledger) NoteOriginal(address string) {
	l.locked(func() { l.movedFrom, l.memo.Original = "", address })
}
