package consensus

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// A node that was away when another one became a voter votes for it. Raft alone refuses,
// and if that node has the only log that can win, nobody is ever elected.
func TestVoteForWhomThisNodeHoldsForNoVoter(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, away, newcomer := all[0], all[1], all[2]
		id, addr := ServerID(newcomer.trans.local), newcomer.inner.LocalAddr()
		if err := leader.raft.DemoteVoter(id, 0, time.Second).Error(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second) // all know the new configuration
		cut := func(m *member, others ...*member) {
			for _, o := range others {
				m.inner.Disconnect(o.inner.LocalAddr())
				o.inner.Disconnect(m.inner.LocalAddr())
			}
		}
		cut(away, leader, newcomer)
		if err := leader.raft.AddVoter(id, addr, 0, time.Second).Error(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		cut(leader, newcomer)
		away.inner.Connect(addr, newcomer.inner)
		newcomer.inner.Connect(away.inner.LocalAddr(), away.inner)
		if voters := votersOf(away.raft); len(voters) != 2 {
			t.Fatalf("the absent node knows the voters %v", voters)
		}
		for end := time.Now().Add(10 * time.Second); newcomer.raft.State() != raft.Leader; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("nobody is elected: %v", newcomer.raft)
			}
		}
		if got := votersOf(away.raft); len(got) != 3 {
			time.Sleep(time.Second)
			if got = votersOf(away.raft); len(got) != 3 {
				t.Errorf("the absent node still has the voters %v", got)
			}
		}
	})
}

// Only the ID that Raft sees changes, and only if Raft would refuse.
func TestEntitled(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		m := all[0]
		for _, test := range []struct{ candidate, want string }{{"2", "2"}, {"9", "1"}, {"nobody", "1"}, {"", ""}} {
			if got := string(m.trans.elections.entitled([]byte(test.candidate))); got != test.want {
				t.Errorf("the ID %q is replaced by %q, want %q", test.candidate, got, test.want)
			}
		}
	})
}
