package core

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Custodian judges by package custody whether the disks of the nodes count, and commits the identities that it needs
// for that. It is safe for concurrent use.
type Custodian struct {
	*env
	ledger    *ledger
	roster    *Roster
	proposer  *proposer
	inspector *inspector
	orders    *Orders

	lacksLog atomic.Bool // the trouble is a part of Raft's log, which any leader would send
	// lacksSince is when that trouble began. A node that has just started has it until it hears of the leader.
	lacksSince atomic.Pointer[time.Time]
}

// judge notes what is wrong with this node's copy. A state that lags lacks the forks that explain a position.
func (c *Custodian) judge() {
	leader, term := c.raft.Leader()
	_, applied := c.state().Applied()
	f, own, unread := c.ledger.facts(allEpochs)
	f.Others = c.inspector.otherCopies()
	var err error
	var lacksLog bool
	switch last := c.raft.Raft().LastIndex(); {
	case leader == protocol.NoNode && last < c.ledger.committed():
		lacksLog = true
		err = fmt.Errorf("node %s lacks committed entries of Raft's log, and cannot lead: it has %d of %d. %s",
			c.cfg.Local, last, c.ledger.committed(), c.lackAdvice())
	case applied != term && leader != protocol.NoNode:
		return
	case applied != term:
	case unread != nil:
		err = f.Kept(c.cfg.Local, own)
	default:
		err = cmp.Or(f.Kept(c.cfg.Local, own), f.Lacks(c.cfg.Local, own))
	}
	var now string
	if err = cmp.Or(err, c.inspector.refusal(protocol.Epoch(term))); err != nil {
		now = err.Error()
	}
	c.lacksLog.Store(lacksLog)
	before := c.ledger.noteTrouble(now)
	if now != "" && (before == "" || strings.HasSuffix(before, awaitLeader) && !strings.HasSuffix(now, awaitLeader)) {
		c.cfg.Logger.Warn(now)
	}
}

// awaitLeader is the advice while the lack of a leader is ordinary.
const awaitLeader = "It gets them from the next leader"

// lackAdvice returns the next step for a node that lacks committed entries, and knows no leader.
func (c *Custodian) lackAdvice() string {
	if !c.lacksLog.Load() {
		c.lacksSince.Store(new(time.Now()))
	}
	if time.Since(*c.lacksSince.Load()) < c.distance().Extend(pace.Patience) {
		return awaitLeader
	}
	return "Start the other nodes; if they are lost, see `aiondb-ha help recover`"
}

// Trouble returns why a node cannot serve or become primary with the disk that it has, "" if nothing is known.
func (c *Custodian) Trouble(id protocol.NodeID) string {
	if c.driver.Status().Primary == id {
		return "" // the last judgement may be older than the promotion
	}
	if id == c.cfg.Local && c.lacksLog.Load() {
		if leader, _ := c.raft.Leader(); leader == id {
			return "" // a leader has all committed entries, so the judgement is older than its election
		}
	}
	switch other := c.roster.last(id); {
	case id == c.cfg.Local:
		return c.ledger.ownTrouble()
	case c.roster.stranger(id):
		return c.roster.describeStranger(id)
	case other.Custody != nil:
		return other.Custody.Trouble
	}
	return ""
}

// HasAnotherDatabase reports at once what Trouble reports only after the next round of introductions.
func (c *Custodian) HasAnotherDatabase() bool {
	f, own, _ := c.ledger.facts(allEpochs)
	return f.Another(own)
}

// Troubles returns the troubles of all members that run.
func (c *Custodian) Troubles() (all []string) {
	reachable := c.health.Reachable()
	for _, id := range c.listed() {
		if text := c.Trouble(id); text != "" && (slices.Contains(reachable, id) || c.roster.stranger(id)) {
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
			c.delayed("the upkeep of identities", cmp.Or(c.settleCluster(), c.inspector.commitDatabase(), c.orders.discard()))
		}
		c.delayed("storing how far this node has come", c.ledger.save(func(*Memo) {})) // also at the end
	}
}
