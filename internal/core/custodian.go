package core

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/custody"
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
	// Original is the address at which the node ran when this directory, its clone, was started.
	Original string `json:"clone_of,omitempty"`
}

// report is the part of an introduction that custodians exchange.
type report struct {
	Copy      *custody.Copy                    `json:"copy,omitempty"`   // nil: the database does not answer
	Unread    *custody.Copy                    `json:"unread,omitempty"` // what is known of it then
	Marks     map[protocol.NodeID]custody.Mark `json:"marks,omitempty"`
	Committed uint64                           `json:"committed,omitempty"`
	Trouble   string                           `json:"trouble,omitempty"`  // see Custodian.Trouble
	Discards  bool                             `json:"discards,omitempty"` // the database is a failover.Discarder

	// For `aiondb-ha recover`; see custody.View.
	Members map[protocol.NodeID]string `json:"members,omitempty"` // their HA addresses
	Voters  []protocol.NodeID          `json:"voters,omitempty"`
	Index   uint64                     `json:"index,omitempty"`
	Leader  protocol.NodeID            `json:"leader,omitempty"`
}

// Custodian gathers the facts for package custody, and acts on its decisions. It is safe for concurrent use.
type Custodian struct {
	*env
	roster   *Roster
	proposer *proposer

	mu        sync.Mutex // never held during a call of another part
	memo      Memo
	copy      custody.Copy // of this node, as last read
	unread    error        // why copy has no current position
	reads     uint64       // of the position that have ended
	marks     map[protocol.NodeID]custody.Mark
	strangers map[protocol.NodeID]string // the clusters of the nodes that belong to another one
	trouble   string
	lacksLog  bool // the trouble is a part of Raft's log, which any leader would send
	followed  bool // the database was given a primary since the start
	candidacy candidacy
	movedFrom string // the address of the last start, until another node has answered

	saved Memo // owned by the start, and then by keep
}

func (c *Custodian) locked(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// facts returns what is known about the epochs below a given one, and this node's copy at the same moment.
// unread is why the position of that copy is not current.
func (c *Custodian) facts(below protocol.Epoch) (f custody.Facts, own custody.Copy, unread error) {
	confirmed := map[protocol.NodeID]protocol.Position{}
	c.locked(func() {
		for id, mark := range c.marks {
			confirmed[id] = mark.Position
		}
		confirmed[c.cfg.Local], own, unread = c.memo.Position, c.copy, c.unread
	})
	f = committedFacts(c.state(), below, time.Now())
	f.Confirmed = confirmed
	return f, own, unread
}

// Position implements failover.Inspector. It notes the position as confirmed if the data is the cluster's.
func (c *Custodian) Position(ctx context.Context) (protocol.Position, error) {
	var reads uint64
	c.locked(func() { reads = c.reads })
	position, err := c.cfg.Database.Position(ctx)
	now, kept := custody.Copy{Position: position}, position
	now.Upgraded = c.cfg.Identity.Joined && c.cfg.Memo == Memo{}
	if db, is := c.cfg.Database.(failover.Identifier); is {
		contents := db.Contents()
		now.Identifies, now.Database, now.Refusal = true, contents.ID, contents.Foreign
		if contents.Kept != nil && contents.Kept.Compare(position) < 0 {
			kept = *contents.Kept
		}
	}
	var advanced bool
	c.locked(func() {
		if reads != c.reads && (err != nil || c.unread == nil && position.Compare(c.copy.Position) < 0) {
			return // another read has overtaken this one
		}
		if err != nil {
			now.Position = protocol.Position{}
		} else if position.Timeline >= c.memo.Rewind {
			c.memo.Rewind = 0
		}
		now.Fetched, now.Rewind = c.copy.Fetched || err == nil && now.Empty(), c.memo.Rewind
		c.copy, c.unread, c.reads = now, err, c.reads+1
		advanced = err == nil && kept.Compare(c.memo.Position) > 0
	})
	if advanced {
		if f, _, _ := c.facts(allEpochs); f.Owns(now) {
			c.confirm(kept)
		}
	}
	return position, err
}

// confirm raises the position that this node must have.
func (c *Custodian) confirm(p protocol.Position) {
	c.locked(func() { c.memo.Position = custody.Later(c.memo.Position, p) })
}

// committed returns an index of Raft's log that is committed. A log that ends before it has lost entries, or
// could not win an election anyway.
func (c *Custodian) committed() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.memo.Committed
}

// report returns this node's part of its introduction.
func (c *Custodian) report(own Identity) *report {
	r := &report{}
	_, r.Discards = c.cfg.Database.(failover.Discarder)
	if c.raft.Raft() != nil {
		r.Members, r.Voters = c.raft.Addresses(), c.raft.Voters()
		r.Index = c.raft.Raft().LastIndex()
		r.Leader, _ = c.raft.Leader()
	}
	applied := c.fsm.Applied()
	c.mu.Lock()
	defer c.mu.Unlock()
	r.Marks, r.Committed, r.Trouble = maps.Clone(c.marks), max(c.memo.Committed, applied), c.trouble
	if own.Joined {
		r.Marks[c.cfg.Local] = c.memo.Mark
	}
	if c.unread == nil {
		r.Copy = new(c.copy)
	} else {
		r.Unread = new(c.copy)
	}
	return r
}

// learn takes over what another node of this cluster remembers.
func (c *Custodian) learn(id protocol.NodeID, other introduction) {
	own := c.dir.own()
	if other.Custody == nil || !own.Joined || !own.fellow(other.Identity) || c.roster.removed(id) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, mark := range other.Custody.Marks {
		c.marks[id] = c.marks[id].Merge(mark)
	}
	if mark := c.marks[c.cfg.Local]; mark.Since == c.memo.Since {
		c.memo.Position = custody.Later(c.memo.Position, mark.Position)
	}
	c.memo.Committed = max(c.memo.Committed, other.Custody.Committed)
}

// judge notes what is wrong with this node's copy. A state that lags lacks the forks that explain a position.
func (c *Custodian) judge() {
	leader, term := c.raft.Leader()
	_, applied := c.state().Applied()
	f, own, unread := c.facts(allEpochs)
	var err error
	var lacksLog bool
	switch last := c.raft.Raft().LastIndex(); {
	case leader == protocol.NoNode && last < c.committed():
		lacksLog = true
		err = fmt.Errorf("node %s lacks committed entries of Raft's log, and cannot lead: it has %d of %d. Start the "+
			"other nodes; if they are lost, see `aiondb-ha help recover`", c.cfg.Local, last, c.committed())
	case applied != term && leader != protocol.NoNode:
		return
	case applied != term:
	case unread != nil:
		err = f.Excluded(c.cfg.Local, own)
	default:
		err = cmp.Or(f.Excluded(c.cfg.Local, own), f.Lacks(c.cfg.Local, own))
	}
	var before, now string
	c.locked(func() {
		if uint64(c.candidacy.epoch) == term {
			err = cmp.Or(err, c.candidacy.refusal)
		}
		if err != nil {
			now = err.Error()
		}
		before, c.trouble, c.lacksLog = c.trouble, now, lacksLog
	})
	if before == "" && now != "" {
		c.cfg.Logger.Warn(now)
	}
}

// Trouble returns why a node cannot serve or become primary with the disk that it has, "" if nothing is known.
func (c *Custodian) Trouble(id protocol.NodeID) string {
	if c.driver.Status().Primary == id {
		return "" // the last judgement may be older than the promotion
	}
	own, other := c.dir.own(), c.roster.last(id)
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case id == c.cfg.Local:
		return c.trouble
	case c.strangers[id] != "":
		return fmt.Sprintf("node %s belongs to another cluster, %s, and this node to %s: start the wrong one with its "+
			"right disk, or with an empty one for `aiondb-ha node replace`", id, c.strangers[id], own.ClusterID())
	case other.Custody != nil:
		return other.Custody.Trouble
	}
	return ""
}

// awaitsLeader reports whether the trouble of this node is only that no leader sends it Raft's log.
func (c *Custodian) awaitsLeader() (lacksLog bool) {
	c.locked(func() { lacksLog = c.lacksLog })
	return lacksLog
}

// HasAnotherDatabase reports at once what Trouble reports only after the next round of introductions.
func (c *Custodian) HasAnotherDatabase() bool {
	f, own, _ := c.facts(allEpochs)
	return f.Another(own)
}

// Troubles returns the troubles of all members that run.
func (c *Custodian) Troubles() (all []string) {
	reachable := c.health.Reachable()
	for _, id := range c.listed() {
		if text := c.Trouble(id); text != "" && (slices.Contains(reachable, id) || c.stranger(id)) {
			all = append(all, text)
		}
	}
	return all
}

// keep does what is due after each round of introductions.
func (c *Custodian) keep() {
	for c.life.Err() == nil {
		if c.tick(dismissalInterval) && c.dir.waits() == "" {
			c.judge()
			c.delayed("the upkeep of identities", cmp.Or(c.settleCluster(), c.commitDatabase(), c.discard()))
		}
		c.delayed("storing how far this node has come", c.save(func(*Memo) {})) // also at the end
	}
}

// save stores the memo with a change, if it differs from the stored one. The change counts once it is durable.
func (c *Custodian) save(change func(*Memo)) error {
	applied := c.fsm.Applied()
	var memo Memo
	c.locked(func() {
		c.memo.Committed = max(c.memo.Committed, applied)
		memo = c.memo
		if mark := c.marks[c.cfg.Local]; mark.Since == memo.Since { // this directory is the node by now
			memo.Starts = max(memo.Starts, mark.Starts)
		}
	})
	if change(&memo); memo == c.saved {
		return nil
	}
	if err := c.cfg.SaveMemo(memo); err != nil {
		return err
	}
	c.saved = memo
	c.locked(func() { c.memo.Starts, c.memo.Address = memo.Starts, memo.Address })
	return nil
}
