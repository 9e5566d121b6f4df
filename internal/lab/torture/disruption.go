package torture

import (
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Kind is the kind of a fault of a node, or of the link between two nodes.
type Kind string

// The kinds of disruptions.
const (
	Down   Kind = "down"    // the process is not running
	Paused Kind = "paused"  // the process is stopped
	Cut    Kind = "cut"     // no messages pass between Node and Peer
	OneWay Kind = "one-way" // no messages pass from Node to Peer
	Full   Kind = "full"    // the disk is full
	Slow   Kind = "slow"    // the link is slow and loses packets
	Ailing Kind = "ailing"  // the database misbehaves

	diverged Kind = "diverged" // no fault: the node has WAL that the primary does not have
)

// Disruption is a period in which part of the cluster could not work. It covers only the
// time that is certain: it begins when the fault was complete, and ends before the repair
// began. All times count from the start of the load.
type Disruption struct {
	Step int             `json:"step"`
	Kind Kind            `json:"kind"`
	Node protocol.NodeID `json:"node"`
	Peer protocol.NodeID `json:"peer,omitempty"` // of a cut; NoNode: the clients
	From time.Duration   `json:"from_ns"`
	To   time.Duration   `json:"to_ns"` // 0: it has not ended
}

// electorate is who votes from a time on. While the voters change there are several sets, because
// any of them may count.
type electorate struct {
	From time.Duration
	Sets [][]protocol.NodeID
}

// firstVoters is the electorate of a new cluster.
func firstVoters(nodes int) electorate {
	var all []protocol.NodeID
	for id := range nodes {
		all = append(all, protocol.NodeID(id+1))
	}
	return electorate{Sets: [][]protocol.NodeID{all}}
}

// usable returns the intervals between from and to in which a quorum of the voters could work:
// their processes ran, their disks had space, and they could all reach each other in both
// directions. The electorates are in the order of time, and the first counts from the beginning.
func usable(disruptions []Disruption, voters []electorate, from, to time.Duration) []localcluster.Interval {
	edges := []time.Duration{from, to}
	add := func(at time.Duration) {
		if at > from && at < to {
			edges = append(edges, at)
		}
	}
	for _, d := range disruptions {
		add(d.From)
		add(d.To)
	}
	for _, v := range voters {
		add(v.From)
	}
	slices.Sort(edges)
	edges = slices.Compact(edges)
	var out []localcluster.Interval
	for i := 1; i < len(edges); i++ {
		for len(voters) > 1 && voters[1].From <= edges[i-1] {
			voters = voters[1:]
		}
		lacks := func(set []protocol.NodeID) bool { return !quorumAt(disruptions, set, edges[i-1]) }
		if slices.ContainsFunc(voters[0].Sets, lacks) {
			continue
		}
		if n := len(out); n > 0 && out[n-1].To == edges[i-1] {
			out[n-1].To = edges[i]
		} else {
			out = append(out, localcluster.Interval{From: edges[i-1], To: edges[i]})
		}
	}
	return out
}

// quorumAt tries every set of voters. There are at most 2^(MaxNodes+1).
func quorumAt(disruptions []Disruption, voters []protocol.NodeID, at time.Duration) bool {
	var unfit uint                   // voters that cannot work at all
	cut := make([]uint, len(voters)) // by place in voters: those without a working link to it
	for _, d := range disruptions {
		i, peer := slices.Index(voters, d.Node), slices.Index(voters, d.Peer)
		if i < 0 || at < d.From || (d.To != 0 && at >= d.To) {
			continue
		}
		switch d.Kind {
		case Down, Paused, Full, Ailing, diverged:
			unfit |= 1 << i
		case Cut, OneWay:
			if peer >= 0 {
				cut[i] |= 1 << peer
				cut[peer] |= 1 << i
			}
		case Slow:
		}
	}
	for set := uint(1); set < 1<<len(voters); set++ {
		size, fits := 0, set&unfit == 0
		for i := 0; i < len(voters) && fits; i++ {
			if set&(1<<i) != 0 {
				size++
				fits = cut[i]&set == 0
			}
		}
		if fits && size >= len(voters)/2+1 {
			return true
		}
	}
	return false
}
