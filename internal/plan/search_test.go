package plan

import (
	"fmt"
	"math/bits"
	"slices"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

type ids = []protocol.NodeID

// set is a set of nodes. Bit 0 stands for node 1.
type set uint8

func (s set) has(node int) bool { return s>>node&1 == 1 }

func (s set) ids() (ids []protocol.NodeID) {
	for n := range bits.Len8(uint8(s)) {
		if s.has(n) {
			ids = append(ids, protocol.NodeID(n+1))
		}
	}
	return ids
}

func (s set) String() string { return fmt.Sprint(s.ids()) }

func setOf(nodes ids) (s set) {
	for _, id := range nodes {
		s |= 1 << (id - 1)
	}
	return s
}

func (s set) len() int { return bits.OnesCount8(uint8(s)) }

// search visits all states that can follow first, nearest first. It returns the steps to the first one that
// is bad, and the number of states.
func search[S comparable](first S, bad func(*S) bool, steps func(S, func(S, string))) (trace []string, states int) {
	type visit struct {
		state S
		from  int
	}
	seen := map[S]struct{}{first: {}}
	visits := []visit{{first, -1}}
	for i := 0; i < len(visits); i++ {
		if bad(&visits[i].state) {
			for ; visits[i].from >= 0; i = visits[i].from {
				var step string
				steps(visits[visits[i].from].state, func(to S, what string) {
					if to == visits[i].state {
						step = what
					}
				})
				trace = append(trace, step)
			}
			slices.Reverse(trace)
			return trace, len(visits)
		}
		steps(visits[i].state, func(to S, _ string) {
			if _, known := seen[to]; !known {
				seen[to] = struct{}{}
				visits = append(visits, visit{to, i})
			}
		})
	}
	return nil, len(visits)
}

// run is one sequence of choices. It serves planners with a memory, whose states search cannot compare.
type run struct {
	t       *testing.T
	choices []struct{ taken, of int }
	next    int
	story   []any
}

// explore calls scenario once for every sequence of choices.
func explore(t *testing.T, scenario func(*run)) {
	r := &run{t: t}
	for runs := 1; ; runs++ {
		r.next, r.story = 0, nil
		scenario(r)
		last := len(r.choices) - 1
		for last >= 0 && r.choices[last].taken == r.choices[last].of-1 {
			last--
		}
		if last < 0 {
			t.Logf("%d runs", runs)
			return
		}
		r.choices = r.choices[:last+1]
		r.choices[last].taken++
	}
}

func choose[T any](r *run, what any, options ...T) T {
	if r.next == len(r.choices) {
		r.choices = append(r.choices, struct{ taken, of int }{0, len(options)})
	}
	option := options[r.choices[r.next].taken]
	r.next, r.story = r.next+1, append(r.story, "\n", what, option)
	return option
}

func (r *run) never(bad bool, what string) {
	if bad {
		r.t.Fatal(what, "after", fmt.Sprintln(r.story...))
	}
}

// narrator describes steps only for a trace, because that takes most of the time of a search.
type narrator struct{ tracing bool }

func (n narrator) say(format string, args ...any) string {
	if !n.tracing {
		return ""
	}
	return fmt.Sprintf(format, args...)
}
