package pace

import "time"

// Tick is the grid of all periodic work. With the default timeouts a leader wakes at each tick, for its heartbeats.
// All other periods of an idle node are multiples of Poll.
const Tick = 50 * time.Millisecond

// A poll is the time between two looks at something that sends no signal.
const (
	// PollUrgent is for a step of a failover or a handover, while clients wait.
	PollUrgent = 2 * time.Millisecond
	// PollBusy is for an operation that is under way and ends soon. An idle node uses neither of these two.
	PollBusy = 20 * time.Millisecond
	// Poll is for what the availability of the database depends on.
	Poll = 4 * Tick
	// PollSlow is for chores and reports.
	PollSlow = 5 * Poll
)

// A patience is how long a node waits for its own machine, or for a state to last, before it acts.
const (
	// PatienceBrief is for what clients wait for, and what the node can do without.
	PatienceBrief = 500 * time.Millisecond
	// PatienceShort is for what takes milliseconds on a sound machine.
	PatienceShort = 2 * time.Second
	// Patience is for work such as a commit, a query or the end of a process.
	Patience = 5 * time.Second
	// PatienceLong is for work that may read or write much, and for a peer that nobody waits for.
	PatienceLong = 30 * time.Second
)

// A memory is how long an event counts after it has happened.
const (
	// MemoryShort is for a failure that steers the next attempt.
	MemoryShort = 10 * time.Second
	// Memory is for what an operator who looks right away should still see.
	Memory = time.Minute
	// MemoryLong is for failures that show a pattern only together.
	MemoryLong = 10 * time.Minute
)

// Backoff is the range of the pauses between the attempts at something that fails.
type Backoff struct{ First, Most time.Duration }

// The back-offs. Nothing assigns to them.
var (
	// RetryUrgent is for a cheap attempt that clients wait for, such as a dial.
	RetryUrgent = Backoff{First: 5 * time.Millisecond, Most: 250 * time.Millisecond}
	// Retry is for an attempt that costs a process or a request.
	Retry = Backoff{First: 100 * time.Millisecond, Most: 5 * time.Second}
	// RetrySlow is for an attempt that disturbs a node that works.
	RetrySlow = Backoff{First: time.Second, Most: time.Minute}
	// RetryRare is for an attempt that interrupts clients, such as a handover.
	RetryRare = Backoff{First: 10 * time.Second, Most: 10 * time.Minute}
)

// After returns the pause that follows the previous one, which is 0 at the first failure.
func (b Backoff) After(previous time.Duration) time.Duration {
	return max(b.First, 2*min(previous, b.Most/2))
}

// Distance is the round trip to a peer. A wait for a peer is a floor plus a number of round trips.
type Distance time.Duration

// Near is the distance of a peer whose round trip is not measured. Its waits are the floors.
const Near Distance = 0

// Far is the distance that a program allows for if it cannot measure, and must not miss a peer.
const Far = Distance(300 * time.Millisecond)

// Echo returns the wait for a peer that answers from memory, on an open connection.
func (d Distance) Echo() time.Duration { return 200*time.Millisecond + 2*time.Duration(d) }

// Extend returns a wait that is floor for a Near peer, and also has the round trips of a dial and an answer.
func (d Distance) Extend(floor time.Duration) time.Duration { return floor + 6*time.Duration(d) }

// Answer returns the wait for a peer that may have to be dialed first, and answers from memory.
func (d Distance) Answer() time.Duration { return d.Extend(time.Second) }

// Work returns the wait for a peer that has to write, commit or ask other peers before it answers.
func (d Distance) Work() time.Duration { return Patience + 12*time.Duration(d) }
