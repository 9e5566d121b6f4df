package life

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// Kind is a kind of operation.
type Kind string

// The operations.
const (
	Kill       Kind = "kill" // a node and its server crash, and start again
	Lose       Kind = "lose" // a machine is lost for good
	Switchover Kind = "switchover"
	Restart    Kind = "restart" // of one node, or of all servers
	Recopy     Kind = "recopy"
	Members    Kind = "members"
	Move       Kind = "move"
	Disaster   Kind = "disaster" // the primary's site is lost, the other one recovers, and the first returns
	Upgrade    Kind = "upgrade"  // to the next major version
	TakeBackup Kind = "backup"
)

var kinds = []Kind{Kill, Lose, Switchover, Restart, Recopy, Members, Move, Disaster, Upgrade, TakeBackup}

// Archive is the condition of the WAL archive.
type Archive string

// The conditions.
const (
	Up   Archive = "up"
	Slow Archive = "slow"
	Down Archive = "down"
)

const (
	// MinOperations is the least number of operations in a plan. Backups and faults of the archive do not count.
	MinOperations = 6
	// maxDelay is about what a switchover takes, so that most pairs of operations overlap.
	maxDelay = 1500 * time.Millisecond
	// variants is a multiple of each number of alternatives that an operation has.
	variants = 60
	// farRoundTrip is the distance between the sites in some plans. The others have none, which saves processor time.
	farRoundTrip = 20 * time.Millisecond
)

// Operation is one thing that happens to the cluster.
type Operation struct {
	Kind    Kind
	Variant int           // chooses the node and the form
	Delay   time.Duration // from the beginning of the round
}

func (o Operation) String() string { return fmt.Sprintf("%s/%d", o.Kind, o.Variant) }

// Round has operations that overlap. After it, an operator repairs the cluster, but not the archive.
type Round struct {
	Archive    Archive
	Operations []Operation
}

func (r Round) String() string { return fmt.Sprintf("%v archive %s", r.Operations, r.Archive) }

// Plan is the life of a cluster.
type Plan struct {
	Rounds    []Round
	RoundTrip time.Duration // between the sites
	// WriteOnce makes the archive refuse each second copy of a file. Otherwise that replaces the first.
	WriteOnce bool
}

func (p Plan) String() string {
	parts := []string{fmt.Sprintf("round trip %v, write-once %v", p.RoundTrip, p.WriteOnce)}
	for _, r := range p.Rounds {
		parts = append(parts, r.String())
	}
	return strings.Join(parts, "; ")
}

// Has reports whether the plan has an operation of a kind.
func (p Plan) Has(k Kind) bool {
	return slices.ContainsFunc(p.Rounds, func(r Round) bool { return r.has(k) })
}

func (r Round) has(kinds ...Kind) bool {
	return slices.ContainsFunc(r.Operations, func(o Operation) bool { return slices.Contains(kinds, o.Kind) })
}

// admits reports whether an operation may join the round. Two losses at once could destroy all copies of a commit.
func (r Round) admits(k Kind) bool {
	return !r.has(k) && !((k == Lose || k == Disaster) && r.has(Lose, Disaster))
}

// Draw returns the plan of a seed.
func Draw(seed uint64) Plan {
	random := rand.New(rand.NewPCG(seed, 0)) //nolint:gosec // a seed must repeat its plan
	p := Plan{WriteOnce: random.IntN(2) == 0}
	if random.IntN(4) == 0 {
		p.RoundTrip = farRoundTrip
	}
	for count := 0; count < MinOperations; {
		r := Round{Archive: []Archive{Up, Slow, Down}[random.IntN(3)]}
		for size := 1 + random.IntN(2); len(r.Operations) < size; {
			o := Operation{Kind: kinds[random.IntN(len(kinds))], Variant: random.IntN(variants)}
			if !r.admits(o.Kind) || o.Kind == Upgrade && p.Has(Upgrade) {
				continue
			}
			if len(r.Operations) > 0 {
				o.Delay = time.Duration(random.Int64N(int64(maxDelay)))
			}
			if r.Operations = append(r.Operations, o); o.Kind != TakeBackup {
				count++
			}
		}
		p.Rounds = append(p.Rounds, r)
	}
	return p
}
