package torture

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// Fault names a kind of step, on the command line and in the verdict.
type Fault string

// The faults. The method inject executes them; a step contains the duration.
const (
	FaultKill       Fault = "kill"             // SIGKILL, and started again later
	FaultPause      Fault = "pause"            // SIGSTOP, then SIGCONT
	FaultStutter    Fault = "stutter"          // the same several times
	FaultPauseAll   Fault = "pause-all"        // every node paused, and resumed one by one
	FaultIsolate    Fault = "isolate"          // cut off from all other nodes, in both directions
	FaultOneWay     Fault = "one-way"          // only the packets from it, or only the packets to it, are lost
	FaultPartial    Fault = "partial"          // cut off from one other node
	FaultFlap       Fault = "flap"             // isolated several times
	FaultSlowNet    Fault = "slow-net"         // delay, jitter and loss on the link of one node
	FaultDiskFull   Fault = "disk-full"        // no space left for one node
	FaultReadOnly   Fault = "read-only"        // the file system of one node becomes read-only, and is repaired
	FaultSwitchover Fault = "switchover"       // requested through the API
	FaultStorm      Fault = "switchover-storm" // requested from every node at once, each to another node
	FaultTerminate  Fault = "terminate"        // SIGTERM, and started again later
	FaultRestart    Fault = "rolling-restart"  // the same for one node after the other
	FaultBlackout   Fault = "blackout"         // SIGKILL for every node at once
	FaultWipe       Fault = "wipe"             // a node loses its directory, and is replaced during another fault
	FaultVoter      Fault = "voter"            // a node is added or removed for good, during another fault
	FaultSettings   Fault = "settings"         // timeouts and node lists differ after restarts
	FaultTiming     Fault = "timing"           // the timeouts of the cluster change while its primary stops
	FaultDouble     Fault = "double"           // a second node with the same ID and an empty directory
	FaultBacklog    Fault = "backlog"          // large values for a replica that was down, from a primary that stops
	FaultDatabase   Fault = "database"         // a node's database is slow, fails, recovers or hangs
	FaultStrangers  Fault = "strangers"        // clients without a purpose misuse every public port

	// FaultCalm is not a fault: the load continues, and the primary must not change. It is
	// only chosen by name.
	FaultCalm Fault = "calm"

	// Two faults at once.
	FaultWakeKill       Fault = "wake-kill"       // a paused primary is resumed, and its successor is killed
	FaultSwitchoverKill Fault = "switchover-kill" // one of the two nodes is killed during a switchover
	FaultRejoinKill     Fault = "rejoin-kill"     // a node is killed several times while it starts
	FaultCutPause       Fault = "cut-pause"       // the primary is cut off from a replica, and paused
	FaultLoginStorm     Fault = "login-storm"     // clients storm the servers of PostgreSQL that recover from a blackout
)

// need is what a fault requires of the machine.
type need int

const (
	needsNothing  need = iota
	needsNetwork       // links that can be cut
	needsLine          // links that can be slowed down
	needsDisk          // a disk that can be filled
	needsLoop          // a file system that can become read-only
	needsPostgres      // servers that start a process for each login
)

// faultSpec contains the properties of a fault that the scheduler uses.
type faultSpec struct {
	fault    Fault
	needs    need
	weight   int           // how often it is chosen, relative to the others
	min, max time.Duration // how long it lasts
	turns    int           // maximum number of repetitions; 0: none
}

// faultSpecs lists every fault once.
func faultSpecs() []faultSpec {
	return []faultSpec{
		{FaultKill, needsNothing, 4, 0, 4 * time.Second, 0},
		{FaultPause, needsNothing, 5, 100 * time.Millisecond, 20 * time.Second, 0},
		{FaultStutter, needsNothing, 2, 50 * time.Millisecond, 600 * time.Millisecond, 10},
		{FaultPauseAll, needsNothing, 1, 100 * time.Millisecond, 5 * time.Second, 0},
		{FaultIsolate, needsNetwork, 4, 200 * time.Millisecond, 8 * time.Second, 0},
		{FaultOneWay, needsNetwork, 3, 300 * time.Millisecond, 6 * time.Second, 0},
		{FaultPartial, needsNetwork, 3, 300 * time.Millisecond, 6 * time.Second, 0},
		{FaultFlap, needsNetwork, 1, 50 * time.Millisecond, 700 * time.Millisecond, 8},
		{FaultSlowNet, needsLine, 2, time.Second, 8 * time.Second, 0},
		{FaultDiskFull, needsDisk, 2, 300 * time.Millisecond, 12 * time.Second, 0},
		{FaultReadOnly, needsLoop, 1, 0, 2 * time.Second, 0},
		{FaultSwitchover, needsNothing, 3, 0, 0, 0},
		{FaultStorm, needsNothing, 1, 0, 0, 4},
		{FaultTerminate, needsNothing, 2, 0, time.Second, 0},
		{FaultRestart, needsNothing, 2, 0, 500 * time.Millisecond, 0},
		{FaultBlackout, needsNothing, 1, 0, 2 * time.Second, 0},
		{FaultWipe, needsNothing, 2, 0, time.Second, 0},
		{FaultVoter, needsNothing, 26, 0, 1500 * time.Millisecond, 0},
		{FaultSettings, needsNothing, 1, 300 * time.Millisecond, time.Second, 0},
		{FaultTiming, needsNothing, 1, 100 * time.Millisecond, 2 * time.Second, 0},
		{FaultDouble, needsNothing, 1, time.Second, 4 * time.Second, 0},
		{FaultBacklog, needsNothing, 1, 10 * time.Millisecond, 2 * time.Second, 0},
		{FaultDatabase, needsNothing, 2, 300 * time.Millisecond, 8 * time.Second, 0},
		{FaultStrangers, needsNothing, 1, time.Second, 4 * time.Second, 0},
		{FaultWakeKill, needsNothing, 2, 600 * time.Millisecond, 4 * time.Second, 0},
		{FaultSwitchoverKill, needsNothing, 2, 0, 120 * time.Millisecond, 0},
		{FaultRejoinKill, needsNothing, 2, 0, 300 * time.Millisecond, 5},
		{FaultCutPause, needsNetwork, 2, 200 * time.Millisecond, 5 * time.Second, 0},
		{FaultLoginStorm, needsPostgres, 2, 2 * time.Second, 6 * time.Second, 0},
		{FaultCalm, needsNothing, 0, 5 * time.Second, 5 * time.Second, 0},
	}
}

// FaultNames returns the names of all faults.
func FaultNames() []string {
	var names []string
	for _, k := range faultSpecs() {
		names = append(names, string(k.fault))
	}
	return names
}

// Target is the role of the node that a step hits. It is resolved when the step is
// executed.
type Target string

// The targets.
const (
	OnPrimary Target = "primary"
	OnReplica Target = "replica"
	OnAll     Target = "all"
	OnNew     Target = "new" // a node that joins
)

// Step is one entry of the script of a run.
type Step struct {
	N      int // from 1
	Fault  Fault
	Target Target
	Pick   int           // chooses one of the nodes that fit the target
	For    time.Duration // duration of the fault, or of each turn
	Turns  int           // 0: once
	// Variant chooses between two forms of the fault: whether an isolated node is
	// also cut off from the clients, the direction of a one-way cut, or which of two
	// nodes is killed.
	Variant bool
	// During is another fault in the middle of a change of the voters; "": none.
	During Fault
	// Lead is how long the load runs without a fault before the step.
	Lead time.Duration
}

// String returns the step as a line of the script.
func (s Step) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%03d +%v %s %s", s.N, s.Lead, s.Fault, s.Target)
	if s.Pick > 0 {
		fmt.Fprintf(&b, " pick=%d", s.Pick)
	}
	if s.For > 0 {
		fmt.Fprintf(&b, " for=%v", s.For)
	}
	if s.Turns > 0 {
		fmt.Fprintf(&b, " turns=%d", s.Turns)
	}
	if s.Variant {
		b.WriteString(" variant")
	}
	if s.During != "" {
		fmt.Fprintf(&b, " during=%s", s.During)
	}
	return b.String()
}

const (
	minLead = 100 * time.Millisecond
	maxLead = 1500 * time.Millisecond
	// primaryShare is how many of 10 faults that could hit any node hit the primary.
	primaryShare = 7
	// All times in a script are multiples of grain.
	grain = time.Millisecond
)

// Scheduler chooses the steps of a run. The same seed, number of nodes and faults give
// the same steps. First it chooses every fault once, in random order, then by weight. A
// Scheduler is not safe for concurrent use.
type Scheduler struct {
	random *rand.Rand
	specs  []faultSpec
	first  []faultSpec // not chosen yet
	nodes  int
	n      int

	required int           // the number of steps that require has chosen
	outlast  time.Duration // see require
	// Script, if it is not empty, contains the first steps.
	Script []Step
	// Longest limits the duration of a step; 0: only its own limit counts.
	Longest time.Duration
	// Target is the target of every fault that could hit any node; "": any.
	Target Target
}

// NewScheduler returns a scheduler of these faults, at least one.
func NewScheduler(seed uint64, nodes int, faults []Fault) (*Scheduler, error) {
	s := &Scheduler{random: rand.New(rand.NewPCG(seed, 0)), nodes: nodes}
	for _, k := range faultSpecs() {
		if slices.Contains(faults, k.fault) {
			s.specs = append(s.specs, k)
		}
	}
	if len(s.specs) == 0 {
		return nil, fmt.Errorf("no faults to choose from: want some of %s", strings.Join(FaultNames(), ", "))
	}
	s.first = slices.Clone(s.specs)
	s.random.Shuffle(len(s.first), func(i, j int) { s.first[i], s.first[j] = s.first[j], s.first[i] })
	return s, nil
}

// require makes these faults the first steps, as far as the scheduler has them, and returns their number. They hit
// the primary. Those that take it away last longer than bound, so a cluster that does not replace it fails the run.
func (s *Scheduler) require(faults []Fault, bound time.Duration) int {
	for _, fault := range faults {
		rest := s.first[s.required:]
		if i := slices.IndexFunc(rest, func(k faultSpec) bool { return k.fault == fault }); i >= 0 {
			rest[0], rest[i] = rest[i], rest[0]
			s.required++
		}
	}
	s.outlast = bound + time.Second
	return s.required
}

// Next returns the next step.
func (s *Scheduler) Next() Step {
	s.n++
	if s.n <= len(s.Script) {
		step := s.Script[s.n-1]
		step.N = s.n
		return step
	}
	k := s.choose()
	step := Step{N: s.n, Fault: k.fault, Lead: s.between(minLead, maxLead)}
	longest := k.max
	if s.Longest > 0 {
		longest = max(min(longest, s.Longest), k.min)
	}
	step.For = s.between(k.min, longest)
	if k.turns > 0 {
		step.Turns = 2 + s.random.IntN(k.turns-1)
	}
	step.Variant = s.random.IntN(2) == 0
	if k.fault == FaultIsolate { // more dangerous while clients still reach the node
		step.Variant = s.random.IntN(4) == 0
	}
	step.Target = OnPrimary
	if s.random.IntN(10) >= primaryShare {
		step.Target = OnReplica
	}
	if s.Target != "" {
		step.Target = s.Target
	}
	if s.n <= s.required {
		step.Target = OnPrimary
		if slices.Contains([]Fault{FaultKill, FaultPause, FaultIsolate, FaultOneWay, FaultTerminate}, k.fault) {
			step.For = s.outlast
		}
	}
	step.Pick = s.random.IntN(max(s.nodes-1, 1))
	switch k.fault {
	case FaultPauseAll, FaultStorm, FaultRestart, FaultBlackout, FaultStrangers, FaultLoginStorm, FaultCalm:
		step.Target = OnAll
	case FaultSwitchover, FaultSwitchoverKill, FaultWakeKill, FaultCutPause, FaultBacklog:
		step.Target = OnPrimary
	case FaultVoter, FaultWipe:
		step.During = s.during()
	}
	return step
}

// during returns a fault for the middle of a change of the voters, or none. It must be one that the
// machine allows. A run without FaultVoter gets none, so that short tests stay short.
func (s *Scheduler) during() Fault {
	if !slices.ContainsFunc(s.specs, func(k faultSpec) bool { return k.fault == FaultVoter }) {
		return ""
	}
	faults := []Fault{""}
	for _, k := range s.specs {
		if slices.Contains([]Fault{FaultKill, FaultPause, FaultTerminate, FaultIsolate, FaultPartial, FaultOneWay,
			FaultSwitchover}, k.fault) {
			faults = append(faults, k.fault)
		}
	}
	return faults[s.random.IntN(len(faults))]
}

// choose returns the next fault.
func (s *Scheduler) choose() faultSpec {
	if len(s.first) > 0 {
		k := s.first[0]
		s.first = s.first[1:]
		return k
	}
	if len(s.specs) == 1 {
		return s.specs[0]
	}
	total := 0
	for _, k := range s.specs {
		total += k.weight
	}
	at := s.random.IntN(total)
	for _, k := range s.specs {
		if at -= k.weight; at < 0 {
			return k
		}
	}
	return s.specs[0] // not reached: at is less than the sum of the weights
}

// between returns a time from low to high. Its logarithm is evenly distributed, so
// that short times are as likely as long ones.
func (s *Scheduler) between(low, high time.Duration) time.Duration {
	at := s.random.Float64()
	if high <= low {
		return low
	}
	from := math.Log(float64(max(low, 10*time.Millisecond)))
	to := math.Log(float64(max(high, 10*time.Millisecond)))
	return max(low, min(high, time.Duration(math.Exp(from+at*(to-from))).Round(grain)))
}
