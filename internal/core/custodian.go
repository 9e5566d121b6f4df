package core

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/ledger"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/position"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Custodian judges by package custody whether the disks of the nodes count, and commits the identities that it needs
// for that. It is safe for concurrent use.
type Custodian struct {
	local     protocol.NodeID
	log       hclog.Logger
	life      upkeep.Life
	raft      *consensus.Consensus
	driver    *failover.Driver
	dir       *directory.Directory
	cluster   *metadata.Cluster
	calls     *peers.Caller
	peers     *peers.Tracker
	health    *peers.Health
	ledger    *ledger.Ledger
	proposer  *route.Proposer
	exit      *exit
	orders    *Orders
	inspector *inspector

	lacksLog atomic.Bool // the trouble is a part of Raft's log, which any leader would send
	// lacksSince is when that trouble began. A node that has just started has it until it hears of the leader.
	lacksSince atomic.Pointer[time.Time]
}

// judge notes what is wrong with this node's copy. A state that lags lacks the forks that explain a position.
func (c *Custodian) judge() {
	leader, term := c.raft.Leader()
	_, applied := c.cluster.State().Applied()
	f, own, unread := c.ledger.Facts(metadata.AllEpochs)
	f.Others, f.Stateless, f.Primary = c.inspector.otherCopies(), c.inspector.roster.stateless(), c.primary()
	found := func(code string, err error) findings.Finding {
		if err == nil {
			return findings.Finding{}
		}
		return findings.New(code, c.local, err.Error())
	}
	var now findings.Finding
	var lacksLog bool
	emptied := errors.Is(unread, position.ErrLost)
	switch last := c.raft.Raft().LastIndex(); {
	case leader == protocol.NoNode && last < c.ledger.Committed():
		now, lacksLog = c.missingEntries(last), true
	case emptied && c.driver.Status().Primary == protocol.NoNode:
		now = findings.Emptied(c.local)
	case applied != term && leader != protocol.NoNode:
		return
	case applied != term:
	case emptied && own.Database == "" && own.Refusal == "" && f.Foreign(c.local, own) != nil:
		now = findings.EmptiedBeforeRecovery(c.local)
	case unread != nil:
		now = found(findings.ForeignData, f.Kept(c.local, own))
	default:
		lack := found(findings.DataMissing, f.Lacks(c.local, own))
		if lack.Text != "" && f.Primary != protocol.NoNode {
			lack.Next = "wait until it has caught up; if it makes no progress, read its log"
		}
		now = cmp.Or(found(findings.ForeignData, f.Kept(c.local, own)), lack)
	}
	now = cmp.Or(now, found(findings.CannotBePrimary, c.inspector.refusal(protocol.Epoch(term))))
	c.lacksLog.Store(lacksLog)
	before := c.ledger.NoteTrouble(now)
	worse := before.Severity == protocol.SeverityInfo && now.Severity != protocol.SeverityInfo
	if now.Text != "" && (before.Text == "" || worse) {
		c.log.Warn(now.Text)
	}
}

// primary returns the primary, or NoNode. A node that has just started gets its report before it hears from Raft.
func (c *Custodian) primary() protocol.NodeID {
	others := c.peers.Snapshot()
	for _, id := range c.cluster.Listed() {
		if r, reported := others.Report(id); reported && r.Heartbeat.Role == protocol.RolePrimary {
			return id
		}
	}
	return c.driver.Status().Primary
}

// awaitLeader is the advice while the lack of a leader is ordinary.
const awaitLeader = "It gets them from the next leader"

// missingEntries describes a node whose log ends before the committed entries do, and that knows no leader.
func (c *Custodian) missingEntries(last uint64) findings.Finding {
	if !c.lacksLog.Load() {
		c.lacksSince.Store(new(time.Now()))
	}
	f := findings.New(findings.DataMissing, c.local, fmt.Sprintf("node %s lacks committed entries of Raft's log, and "+
		"cannot lead: it has %d of %d. ", c.local, last, c.ledger.Committed()))
	if time.Since(*c.lacksSince.Load()) < c.calls.Distance().Extend(pace.Patience) {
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
	if id == c.local && c.lacksLog.Load() {
		if leader, _ := c.raft.Leader(); leader == id {
			return none // a leader has all committed entries, so the judgement is older than its election
		}
	}
	known := c.peers.Snapshot().Of(id)
	switch other := known.Introduction; {
	case id == c.local:
		return c.ledger.OwnTrouble()
	case known.OtherCluster != "":
		return peers.Stranger(id, known.OtherCluster, c.dir.Own().ClusterID())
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
	f, own, _ := c.ledger.Facts(metadata.AllEpochs)
	return f.Another(own)
}

// Troubles returns the troubles of all members that run.
func (c *Custodian) Troubles() (all []findings.Finding) {
	reachable := c.health.Reachable()
	for _, id := range c.cluster.Listed() {
		if f := c.finding(id); f.Text != "" && (slices.Contains(reachable, id) || f.Code == findings.OtherCluster) {
			all = append(all, f)
		}
	}
	return all
}

// keep does what is due after each round of introductions.
func (c *Custodian) keep() {
	for c.life.Err() == nil {
		if c.life.Tick(peers.Interval) && c.dir.Waits() == "" {
			c.judge()
			c.life.Delayed("the upkeep of identities",
				cmp.Or(c.settleCluster(), c.inspector.commitDatabase(), c.orders.discard()))
		}
		c.life.Delayed("storing how far this node has come", c.ledger.Save(func(*ledger.Memo) {})) // also at the end
	}
}
