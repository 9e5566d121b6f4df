package plan

import (
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// TripsPerTimeout is how many round trips must fit into the health check timeout T. A lease holds for 0.79 T
	// from the sending of a heartbeat. The next answer arrives two round trips and up to 0.2 T later. That
	// takes 3.4 round trips; the rest is for jitter.
	TripsPerTimeout = 4
	// MaxUnattended bounds the health check timeout of a change that ends in an election, during which no
	// write succeeds. The election timeout may be three times as long.
	MaxUnattended = pace.Patience
)

// TimingChange is a timing that an operator asks for, with what was measured for it.
type TimingChange struct {
	Current, Wanted time.Duration     // health check timeouts
	Election        time.Duration     // the wanted election timeout
	RoundTrip       time.Duration     // the longest between two voters that answer
	Missing         []protocol.NodeID // voters that do not answer
	Reset           bool              // all nodes restart Raft at once, without a commit
	Chosen          bool              // the cluster has chosen it by its own measurements, so nothing rules it out
}

// TooFar reports whether the round trip is too long for the wanted timeout.
func (c TimingChange) TooFar() bool { return !c.Chosen && c.Wanted < TripsPerTimeout*c.RoundTrip }

// Refusal returns why a change would leave the cluster without a primary, or "".
func (c TimingChange) Refusal() string {
	long := c.Wanted > MaxUnattended || c.Election > 3*MaxUnattended
	limit := fmt.Sprintf("choose at most %v, with an election timeout of at most %v", MaxUnattended, 3*MaxUnattended)
	switch {
	case c.Chosen:
	case c.TooFar():
		return fmt.Sprintf("a round trip between the voters takes %v, so no primary could keep its lease with a "+
			"timeout of %v: choose %v or more", c.RoundTrip.Round(100*time.Microsecond), c.Wanted, Advised(c.RoundTrip))
	case c.Reset && long:
		return "after a reset, writes wait for an election, which would take too long: " + limit
	case c.Reset || len(c.Missing) == 0:
		return ""
	case c.Wanted < c.Current:
		return fmt.Sprintf("not all voters answer (%s), so their round trips are unknown: start or remove them "+
			"before you shorten the timeout, or accept an election with `aiondb-ha timing reset`",
			protocol.ListNodes(c.Missing))
	case long:
		return fmt.Sprintf("not all voters answer (%s), so the change may cost an election, which would take too "+
			"long: start or remove them, or %s", protocol.ListNodes(c.Missing), limit)
	}
	return ""
}

// Advised returns a round health check timeout with a margin for a round trip.
func Advised(roundTrip time.Duration) time.Duration { return RoundUp(2 * TripsPerTimeout * roundTrip) }

// RoundUp rounds a timeout up to a value for people.
func RoundUp(timeout time.Duration) time.Duration {
	return (timeout + pace.Tick - 1) / pace.Tick * pace.Tick
}

// Basis is where the timing of a node comes from.
type Basis struct {
	// Revision is that of the committed timing which the node has adopted, or which its reset replaces.
	Revision uint64
	Reset    bool
}

// Adopts reports whether the node adopts the committed timing of a revision. A reset yields only to a later
// one: the timing that it replaces would otherwise return with the first primary.
func (b Basis) Adopts(committed uint64) bool { return committed > b.Revision }

// Commits reports whether the node proposes its timing in place of that revision. A node that was away does
// not undo a later change with its reset.
func (b Basis) Commits(committed uint64) bool { return b.Reset && committed <= b.Revision }

// Over returns the basis of an operator's reset beside the committed timing of a revision. ordered is the revision of
// the last committed timing that somebody has asked for. The reset also replaces what the cluster has chosen since.
func (b Basis) Over(committed, ordered uint64) Basis {
	if b.Commits(ordered) {
		return b.AfterReset(committed)
	}
	return b
}

// AfterReset returns the basis after a reset. surveyed is the latest revision that any node in reach knows.
func (b Basis) AfterReset(surveyed uint64) Basis { return Basis{max(surveyed, b.Revision), true} }
