package core

import (
	"cmp"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/internal/findings"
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
	found := func(code string, err error) findings.Finding {
		if err == nil {
			return findings.Finding{}
		}
		return findings.New(code, c.cfg.Local, err.Error())
	}
	var now findings.Finding
	var lacksLog bool
	switch last := c.raft.Raft().LastIndex(); {
	case leader == protocol.NoNode && last < c.ledger.committed():
		now, lacksLog = c.missingEntries(last), true
	case applied != term && leader != protocol.NoNode:
		return
	case applied != term:
	case unread != nil:
		now = found(findings.ForeignData, f.Kept(c.cfg.Local, own))
	default:
		now = cmp.Or(found(findings.ForeignData, f.Kept(c.cfg.Local, own)),
			found(findings.DataMissing, f.Lacks(c.cfg.Local, own)))
	}
	now = cmp.Or(now, found(findings.CannotBePrimary, c.inspector.refusal(protocol.Epoch(term))))
	c.lacksLog.Store(lacksLog)
	before := c.ledger.noteTrouble(now)
	worse := before.Severity == protocol.SeverityInfo && now.Severity != protocol.SeverityInfo
	if now.Text != "" && (before.Text == "" || worse) {
		c.cfg.Logger.Warn(now.Text)
	}
}

// awaitLeader is the advice while the lack of a leader is ordinary.
const awaitLeader = "It gets them from the next leader"

// missingEntries describes a node whose log ends before the committed entries do, and that knows no leader.
func (c *Custodian) missingEntries(last uint64) findings.Finding {
	if !c.lacksLog.Load() {
		c.lacksSince.Store(new(time.Now()))
	}
	f := findings.New(findings.DataMissing, c.cfg.Local, fmt.Sprintf("node %s lacks committed entries of Raft's log, and "+
		"cannot lead: it has %d of %d. ", c.cfg.Local, last, c.ledger.committed()))
	if time.Since(*c.lacksSince.Load()) < c.distance().Extend(pace.Patience) {
		f.Severity, f.Text = protocol.SeverityInfo, f.Text+awaitLeader
	} else {
		f.Text += "Start the other nodes; if they are lost, see `aiondb-ha help recover`"
	}
	return f
}

// Trouble returns why a node cannot serve or become primary with the disk that it has, "" if nothing is known.
func (c *Custodian) Trouble(id protocol.NodeID) string { return c.finding(id).Text }

// finding returns the Trouble of a node with its code.
func (c *Custodian) finding(id protocol.NodeID) (none findings.Finding) {
	if c.driver.Status().Primary == id {
		return none // the last judgement may be older than the promotion
	}
	if id == c.cfg.Local && c.lacksLog.Load() {
		if leader, _ := c.raft.Leader(); leader == id {
			return none // a leader has all committed entries, so the judgement is older than its election
		}
	}
	switch other := c.roster.last(id); {
	case id == c.cfg.Local:
		return c.ledger.ownTrouble()
	case c.roster.stranger(id):
		return findings.New(findings.OtherCluster, id, c.roster.describeStranger(id))
	case other.Custody == nil || other.Custody.Trouble == "":
		return none
	case other.Custody.Finding == none:
		return findings.Received(nil, id, other.Custody.Trouble)[0]
	default:
		return other.Custody.Finding
	}
}

// HasAnotherDatabase reports at once what Trouble reports only after the next round of introductions.
func (c *Custodian) HasAnotherDatabase() bool {
	f, own, _ := c.ledger.facts(allEpochs)
	return f.Another(own)
}

// Troubles returns the troubles of all members that run.
func (c *Custodian) Troubles() (all []findings.Finding) {
	reachable := c.health.Reachable()
	for _, id := range c.listed() {
		if f := c.finding(id); f.Text != "" && (slices.Contains(reachable, id) || c.roster.stranger(id)) {
			all = append(all, f)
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
