package sim

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/protocol"
)

var firstSite, secondSite = []protocol.NodeID{1, 2, 3}, []protocol.NodeID{4, 5, 6}

// twoSites is a cluster with replicas without a vote 70 ms away. A client writes to each node that takes it.
type twoSites struct {
	*testCluster
	acked [2]atomic.Int64 // by site
}

func withTwoSites(t *testing.T, head Script, o Options, f func(*testing.T, *twoSites)) {
	t.Helper()
	head.Nodes, head.Seed, head.Layout, o.founders = 6, 1, "zones", len(firstSite)
	withClusterFor(t, head, o, func(t *testing.T, c *testCluster) {
		s, link := &twoSites{testCluster: c}, layout.TwoSites(len(firstSite), layout.Apart(70*ms))
		s.links.change(func(from, to protocol.NodeID, l *layout.Link) { *l = link(int(from), int(to)) })
		var clients sync.WaitGroup
		var over atomic.Bool
		var written atomic.Uint64
		defer func() { over.Store(true); clients.Wait() }()
		for _, m := range s.machines {
			clients.Go(func() {
				for ; !over.Load(); time.Sleep(100 * ms) {
					if p := s.running(m.id); p != nil && p.server().write(written.Add(1)) == nil {
						s.acked[(m.id-1)/3].Add(1)
					}
				}
			})
		}
		s.await("a write", func() bool { return s.acked[0].Load() > 0 })
		for _, id := range secondSite {
			s.await("a replica", func() bool { return s.add(s.machine(id), core.MemberOptions{Replica: true}) })
		}
		s.awaitCopies(1)
		f(t, s)
	})
}

// awaitCopies waits until a node knows three replicas without a vote that keep up.
func (s *twoSites) awaitCopies(id protocol.NodeID) {
	s.t.Helper()
	s.await("three replicas that keep up", func() bool {
		all := s.node(id).Replicas.All()
		return len(all) == 3 && !slices.ContainsFunc(all, func(r core.Replica) bool {
			return r.Cut || r.Loss == nil || *r.Loss > 2*time.Second
		})
	})
}

// cut cuts the link between the sites for 1, and mends it for -1.
func (s *twoSites) cut(by int) {
	for _, a := range firstSite {
		for _, b := range secondSite {
			s.net.way(a, b, by)
			s.net.way(b, a, by)
		}
	}
}

func (s *twoSites) move(via protocol.NodeID, to []protocol.NodeID) {
	s.t.Helper()
	if err := s.node(via).Members.Move(s.t.Context(), to, core.MemberOptions{}); err != nil {
		s.t.Fatal(err)
	}
}

// arrived reports whether a move is done.
func (s *twoSites) arrived(at []protocol.NodeID) bool {
	p := s.primary()
	if p == nil || !slices.Contains(at, p.id) || !slices.Equal(p.Driver.ConfirmedVoters(), at) {
		return false
	}
	_, _, pending := p.Members.Moving()
	return !pending
}

// serving returns which sites acknowledge writes within some time.
func (s *twoSites) serving(within time.Duration) [2]bool {
	first, second := s.acked[0].Load(), s.acked[1].Load()
	time.Sleep(within)
	return [2]bool{s.acked[0].Load() > first, s.acked[1].Load() > second}
}

// The link is cut after each step of a move: on the way there as soon as the primary has begun the step, and on the
// way back when it has confirmed it. The ledger finds two primaries or a lost write. Node 1 has the highest priority.
func TestCutAtEachStepOfAMove(t *testing.T) {
	withoutRaceDetector(t)
	for _, head := range []Script{{}, {Replog: true}} {
		withTwoSites(t, head, Options{favorite: 1}, func(t *testing.T, s *twoSites) {
			for back, to := range [][]protocol.NodeID{secondSite, firstSite} {
				s.move(2, to)
				seen := map[string]bool{}
				for !s.arrived(to) {
					var voters []protocol.NodeID
					step := ""
					s.await("a step", func() bool {
						if p := s.primary(); p != nil && (back == 0 || slices.Equal(p.Driver.ConfirmedVoters(), p.Consensus.Voters())) {
							voters = p.Consensus.Voters()
							step = fmt.Sprint(voters, slices.Contains(to, p.id))
						}
						return step != "" && !seen[step] || s.arrived(to)
					})
					seen[step] = true
					s.cut(1)
					time.Sleep(4 * time.Second)
					near := len(slices.DeleteFunc(slices.Clone(voters), func(id protocol.NodeID) bool { return id > 3 }))
					got, want := s.serving(3*time.Second), [2]bool{2*near > len(voters), 2*near < len(voters)}
					if got[0] && got[1] || back == 1 && got != want { // a step that has only begun may be undone
						t.Errorf("with a cut at %s, the sites serve: %v", step, got)
					}
					s.cut(-1)
				}
				if len(seen) < 8 {
					t.Errorf("want a cut before the move, after six votes and after the handover: %v", seen)
				}
			}
		})
	}
}

// A cut link shows at both sites, with the time whose commits are at stake. It does not keep an operator from taking
// a move back, and a restart does not turn the unknown into "nothing".
//
//test:long
func TestSecondSiteIsCutOff(t *testing.T) {
	withTwoSites(t, Script{}, Options{}, func(t *testing.T, s *twoSites) {
		s.move(4, secondSite)
		s.await("a vote", func() bool { return len(s.node(1).Consensus.Voters()) == 4 })
		s.move(1, firstSite)
		s.cut(1)
		s.await("the move to be taken back", func() bool { return s.arrived(firstSite) })
		refused(t, s.node(1).Members.Move(t.Context(), secondSite, core.MemberOptions{}), "node 4 does not answer")
		s.cut(-1)
		s.awaitCopies(1)
		s.awaitCopies(5)

		const away = 20 * time.Second
		s.cut(1)
		time.Sleep(away / 2)
		first := s.primary().id
		s.crash(first)
		s.restart(first)
		time.Sleep(away / 2)
		for _, p := range s.all() {
			all := p.Replicas.All()
			r := all[max(0, int(p.id)-4)]
			if known := r.Loss != nil; !r.Cut || known != (p.id != first) ||
				known && (*r.Loss < away-200*ms || *r.Loss > away+2*time.Second) {
				t.Errorf("after %v, node %d says of node %d: cut %v, loss %v", away, p.id, r.Node, r.Cut, r.Loss)
			}
		}
		s.cut(-1)
		s.awaitCopies(first)
	})
}

// The primary gives up its vote by the command that has added the replicas, and gets it back.
//
//test:long
func TestVoterGivesUpItsVote(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		rest := s.others(first.id)
		via := s.node(rest[0]).Members
		refused(t, via.Add(t.Context(), first.id, core.MemberOptions{Replica: true}), "--yes")
		if err := via.Add(t.Context(), first.id, core.MemberOptions{Replica: true, AcceptRisk: true}); err != nil {
			t.Fatal(err)
		}
		s.awaitVoters(rest...)
		s.crash(first.id)
		s.restart(first.id)
		s.settledOn(s.primaryAfter(0, 10*time.Second))
		s.await("the order", func() bool { return via.Add(t.Context(), first.id, core.MemberOptions{}) == nil })
		s.awaitVoters(1, 2, 3)
	})
}

func TestMoveWaitsForTheUpgrade(t *testing.T) {
	withClusterOf(t, 3, Options{older: 3}, func(t *testing.T, s *testCluster) {
		s.settledOn(s.primaryAfter(0, 10*time.Second))
		time.Sleep(time.Second)
		refused(t, s.node(1).Members.Move(t.Context(), []protocol.NodeID{1, 2}, core.MemberOptions{AcceptRisk: true}),
			"node 3 may not know the command")
	})
}
