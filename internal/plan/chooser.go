package plan

import (
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// raiseAfter is how long a timeout must have been too short before it is raised. Each measurement has lasted for
	// seconds before that.
	raiseAfter = pace.MemoryShort
	// urgentAfter replaces it while the lease is in danger, or no primary lasts for that time.
	urgentAfter = 3 * time.Second
	// loadAfter is how long replicas trail in a bulk load at least. Behind a lost packet they do so for a moment.
	loadAfter = pace.PatienceShort
	// leaveAfter is how long a far primary has for its handover to a nearer node, before the timeout has to suit it.
	leaveAfter = pace.Memory
	// lowerAfter is how long a shorter timeout must have been enough, with all voters: a day, with its backups and peaks.
	lowerAfter = 24 * time.Hour
)

// Situation is what a Chooser decides by.
type Situation struct {
	Measurements
	Now      time.Time
	Primary  protocol.NodeID // NoNode if there is none, or no leader
	Epoch    protocol.Epoch
	Timeout  time.Duration     // of the cluster, as far as this node knows
	Own      time.Duration     // that this node uses
	Trailing []protocol.NodeID // the nodes whose databases advance, well behind that of this node
	Arriving []protocol.NodeID // the nodes that have no vote yet, or whose databases are being copied
	Heirs    []protocol.NodeID // see succession.Table.Heirs
}

// ChoiceAction is what a node does with a Choice.
type ChoiceAction string

// The actions of a Chooser. The empty one is to keep the timeout.
const (
	CommitChoice ChoiceAction = "commit" // the primary commits the timeout, and Rollout spreads it
	ResetChoice  ChoiceAction = "reset"  // this node uses it at once, and commits it when a leader lasts
)

// Choice is the answer of a Chooser. A cluster with a pinned timeout only warns of Short.
type Choice struct {
	Do      ChoiceAction
	Timeout time.Duration
	Why     string
	// Short is the need for which the timeout has been too short for some time, zero if there is none.
	Short Need
	// SlowDisk is the only node whose disk needs a longer timeout than the cluster chooses for one disk, or NoNode.
	SlowDisk protocol.NodeID
	// Danger means that this node is primary, and that its own timeout may cost its lease, now or without any one voter.
	Danger bool
}

// Chooser chooses the health check timeout of a cluster. Every node runs one, about once a second. The zero value is
// ready to use.
//
// No safety rule depends on its choice. A timeout that is too short costs elections, and one that is too long makes
// failovers slow. So it raises the timeout within seconds, and lowers it after a day.
type Chooser struct {
	Gauge

	epoch          protocol.Epoch
	began          time.Time // of the primacy in epoch
	served         time.Time // when a primary had last lasted
	trail, trailed time.Time // since when the replicas trail, and when they last did
	loaded         time.Time // when they last had for loadAfter
	filled         time.Time // when a node last trailed or arrived
	far            time.Time // since when this primary has been too far for the timeout
	short, quiet   time.Time // since when the timeout has been too short, or longer than needed; zero: it is not
	peak           Need      // since quiet
	stalls         series
}

// Next returns what to do now.
func (c *Chooser) Next(s Situation) Choice {
	stalls := c.stalled(s)
	need, primary := s.Need().or(c.placed(s)).or(stalls), s.Primary == s.Local
	leaderless := c.leaderless(s) && slices.Contains(s.Voters, s.Local)
	var choice Choice
	if primary {
		exposed := c.exposed(s)
		choice.Danger = c.endangered(s) || exposed || stalls.Measured > stallsPerTimeout*s.Own
	}
	disks, slow := s.disks()
	if leaderless { // the election may be waiting for that one disk
		need = need.or(disks)
	} else if s.Timeout >= loneDisk && disks.Exceeds(s.Timeout) {
		choice.SlowDisk = slow
	}
	patience := raiseAfter
	if choice.Danger || leaderless {
		patience = urgentAfter
	}
	// A minority must not raise the timeout: its value would spread when it is back.
	if lasts(&c.short, s.Now, s.quorate() && need.Exceeds(s.Timeout), patience) {
		choice.Short = need
	}
	if c.quiet.IsZero() {
		c.peak = Need{}
	}
	c.peak = c.peak.or(need)
	calm := lasts(&c.quiet, s.Now, s.Complete() && c.peak.Step() < s.Timeout, lowerAfter)

	switch raised := choice.Short.From(s.Timeout); {
	case raised > s.Timeout && primary:
		choice.Do, choice.Timeout, choice.Why = CommitChoice, raised, need.String()
	case raised > s.Timeout && leaderless:
		choice.Do, choice.Timeout, choice.Why = ResetChoice, raised, "no primary lasted, and "+need.String()
	case calm && primary:
		choice.Do, choice.Timeout, choice.Why = CommitChoice, c.peak.Step(), "that was enough for a whole day"
	}
	return choice
}

// placed returns the need that follows from where this node is, if it is primary. A node that has won an election far
// from the others makes way for a nearer heir, so the timeout only has to suit that one.
func (c *Chooser) placed(s Situation) Need {
	var trip time.Duration
	heard := s.heard()
	if s.Primary == s.Local {
		trip = s.reach(s.Local, heard)
	}
	if !lasts(&c.far, s.Now, tripNeed(trip).Exceeds(s.Timeout), leaveAfter) {
		for _, id := range only(heard, func(id protocol.NodeID) bool { return slices.Contains(s.Heirs, id) }) {
			trip = min(trip, s.reach(id, heard))
		}
	}
	return tripNeed(trip)
}

// exposed reports whether the loss of one voter would leave a majority that is too far for the timeout of this node.
// That waits until the cluster has the timeout for it, so one handover is enough. It also waits for the end of loads
// and copies: their queues look like distance, and a handover would abort them.
func (c *Chooser) exposed(s Situation) bool {
	if slices.ContainsFunc(s.heard(), func(id protocol.NodeID) bool {
		return slices.Contains(s.Trailing, id) || slices.Contains(s.Arriving, id)
	}) {
		c.filled = s.Now
	}
	need := s.Trips()
	return s.Own < min(s.Timeout, TripsPerTimeout*need.Measured) && need.From(s.Timeout) == s.Timeout &&
		s.Now.Sub(c.filled) >= urgentAfter
}

// endangered reports whether this primary may soon lose its lease.
//
// A queue of its own WAL is no danger. It delays only commits that wait behind that WAL anyway, and ends with the load,
// which a handover would abort.
func (c *Chooser) endangered(s Situation) bool {
	replicas := without(without(s.heard(), s.Local), s.Witnesses...)
	trail := len(without(replicas, s.Trailing...)) < min(len(replicas), majority(s.Voters)-1)
	if trail {
		c.trailed = s.Now
	}
	if lasts(&c.trail, s.Now, trail, loadAfter) {
		c.loaded = s.Now
	}
	strain := c.strain(s.Now, s.Measurements, majority(s.Voters))
	return s.TooFar(s.Own) && s.Now.Sub(c.trailed) >= urgentAfter ||
		strain.delays().Exceeds(s.Own) && s.Now.Sub(c.loaded) >= pace.Memory ||
		strain.Disk > 2*s.Own // a leader whose write takes four timeouts stops its heartbeats
}

// leaderless reports whether no primary has lasted lately.
func (c *Chooser) leaderless(s Situation) bool {
	if s.Primary == protocol.NoNode || s.Epoch != c.epoch {
		c.epoch, c.began = s.Epoch, s.Now
	}
	if c.served.IsZero() || s.Now.Sub(c.began) >= urgentAfter {
		c.served = s.Now
	}
	return s.Now.Sub(c.served) >= 2*urgentAfter || s.Primary == protocol.NoNode && s.Now.Sub(c.served) >= urgentAfter
}

// lasts takes whether something is true now, and reports whether it has been for length.
func lasts(since *time.Time, now time.Time, is bool, length time.Duration) bool {
	switch {
	case !is:
		*since = time.Time{}
	case since.IsZero():
		*since = now
	}
	return is && now.Sub(*since) >= length
}

// foundingRounds is how often founders measure before they believe a long round trip. A node that starts may be
// slow to answer.
const foundingRounds = 5

// Founding returns the need of a new cluster, and whether that is known yet. rounds is how often all founders have
// answered. Near founders wait only until each pair is measured.
// Disks do not count, because they are busy with the first copies.
func (m Measurements) Founding(rounds int) (need Need, known bool) {
	need, known = m.Trips(), true
	for _, a := range m.Voters {
		for _, b := range m.Voters {
			_, measured := m.Distances.Between(a, b)
			known = known && measured
		}
	}
	return need, known && !need.Exceeds(Shortest) || rounds >= foundingRounds
}

// Freed returns the timeout of a cluster that is told to choose now, and the reason. It does not shorten the present
// one while a voter is missing, which may be the far one.
func (m Measurements) Freed(present time.Duration) (timeout time.Duration, why string) {
	need := m.Need()
	timeout = need.From(Shortest)
	if kept := (Need{Timeout: present}).Step(); !m.Complete() && kept > timeout {
		return kept, "not all voters answer, so it is not shortened"
	}
	return timeout, need.Reason(timeout)
}
