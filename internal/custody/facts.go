// Package custody decides which disks a cluster may trust. A ballot assumes that every voter has the
// cluster's database and all that it has confirmed. An operator can break that assumption with a foreign,
// old, cloned or emptied disk, with a permit, or with a recovery.
//
// The package has no goroutine, clock, disk or network. Package core gathers the facts and acts on the
// decisions, and the models in the tests run them through every order of events. docs/design/protocol.md has the rules.
package custody

import (
	"cmp"
	"slices"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Copy describes the data that one node holds.
type Copy struct {
	Position protocol.Position `json:"position"`
	// Database is the identity of the data. It is empty without data, and if the engine has no identities.
	Database string `json:"database,omitempty"`
	// Identifies means that the engine has identities.
	Identifies bool `json:"identifies,omitempty"`
	// Refusal is why the engine itself does not follow the primary.
	Refusal string `json:"refusal,omitempty"`
	// Fetched means that the node has seen its database empty, so the data has come from a primary.
	Fetched bool `json:"fetched,omitempty"`
	// Upgraded means that an earlier version has run the node until this start. It copies no identities, and
	// notes neither positions nor rewinds.
	Upgraded bool `json:"upgraded,omitempty"`
	// Rewind is the established epoch that the database was told to follow and has no record of yet.
	Rewind protocol.Epoch `json:"rewind,omitempty"`
	// Unread is the last epoch in which the node is known to have had data, if the database does not tell its position.
	Unread protocol.Epoch `json:"unread,omitempty"`
	// Spared is the Recovered for which the database has kept a copy of its data, on an operator's order.
	Spared protocol.Epoch `json:"spared,omitempty"`
}

// Empty reports whether the node has no data.
func (c Copy) Empty() bool { return c.Position.LSN == 0 }

// Database is the committed identity of the cluster's database.
type Database struct {
	ID string `json:"id"` // empty if the engine has no identities, or has not created the database yet
	// Unnamed means that the engine has identities, and the database is older than those.
	Unnamed bool `json:"unnamed,omitempty"`
	// Since is the epoch in which this database has replaced another one, 0 if there was none.
	Since protocol.Epoch `json:"since,omitempty"`
}

// Identity returns the database that the copy is of.
func (c Copy) Identity() *Database {
	return &Database{ID: c.Database, Unnamed: c.Identifies && !c.Empty() && c.Database == ""}
}

// Permit is an operator's consent to lose the writes after a position.
type Permit struct {
	Node     protocol.NodeID
	Position protocol.Position // of Node, as the operator saw it
}

// Facts are what the cluster has committed, and what its nodes remember of each other.
type Facts struct {
	History     protocol.History
	Established protocol.Epoch
	Database    *Database      // nil: none was committed
	Former      string         // the identity that the database had before an upgrade. Only advice depends on it
	Recovered   protocol.Epoch // at which the last recovery has begun; 0: there was none
	// RecoveredFrom and RecoveredEarlier are From and Earlier of that Recovery.
	RecoveredFrom    protocol.Position
	RecoveredEarlier protocol.Epoch
	Permit           *Permit // nil: none is in force
	// Confirmed has the highest position at which each node was seen.
	Confirmed map[protocol.NodeID]protocol.Position
	// Others has the copies of the other nodes that answer. Only advice depends on it.
	Others map[protocol.NodeID]Copy
	// Stateless has the copies of the voters that have lost their state directories. They take no part, but their
	// databases may have writes that the others lack. Only advice depends on it.
	Stateless map[protocol.NodeID]Copy
	// Primary is the node that is primary now, NoNode if none is known. Only advice depends on it.
	Primary protocol.NodeID
}

// LastEpoch returns the epoch of the last promotion, 0 if there was none.
func (f Facts) LastEpoch() protocol.Epoch {
	if len(f.History) == 0 {
		return 0
	}
	return f.History[len(f.History)-1].Epoch
}

// start returns the position after which a timeline begins; false if this cluster has not begun it.
func (f Facts) start(timeline protocol.Epoch) (protocol.Position, bool) {
	i, found := slices.BinarySearchFunc(f.History, timeline,
		func(fork protocol.Fork, e protocol.Epoch) int { return cmp.Compare(fork.Epoch, e) })
	if !found {
		return protocol.Position{}, false
	}
	return startOf(f.History[i]), true
}

func startOf(fork protocol.Fork) protocol.Position {
	return protocol.Position{Timeline: fork.Parent, LSN: fork.LSN}
}

// common returns the end of the common prefix of two logs.
func (f Facts) common(a, b protocol.Position) protocol.Position {
	for a.Timeline != b.Timeline {
		if a.Timeline < b.Timeline {
			a, b = b, a
		}
		a, _ = f.start(a.Timeline)
	}
	return protocol.Position{Timeline: a.Timeline, LSN: min(a.LSN, b.LSN)}
}

// kept returns how much of a log no later promotion has cut off.
func (f Facts) kept(p protocol.Position) protocol.Position {
	kept := p
	for _, fork := range f.History {
		// A fork from a later timeline has no less in common with p than the fork that began that timeline.
		if fork.Epoch > p.Timeline && fork.Parent <= p.Timeline {
			kept = f.common(kept, startOf(fork))
		}
	}
	return kept
}

// recovered returns the epoch of the last recovery after which a node was promoted, 0 if there is none.
func (f Facts) recovered() protocol.Epoch {
	if f.Recovered > f.LastEpoch() {
		return f.RecoveredEarlier
	}
	return f.Recovered
}

// leftOut reports whether a recovery may have left out acknowledged writes of a timeline. The last one has not if it
// went on from a later timeline, whose ballot had found them all.
func (f Facts) leftOut(timeline protocol.Epoch) bool {
	return timeline < f.RecoveredEarlier || timeline < f.recovered() && timeline >= f.RecoveredFrom.Timeline
}

// settled reports whether the cluster is known to have had data.
func (f Facts) settled() bool {
	return f.Database != nil || f.Established != 0 ||
		slices.ContainsFunc(f.History, func(fork protocol.Fork) bool { return fork.LSN > 0 })
}

// Later returns the higher of two positions.
func Later(a, b protocol.Position) protocol.Position {
	if a.Compare(b) < 0 {
		return b
	}
	return a
}
