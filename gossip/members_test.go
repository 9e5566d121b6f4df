package gossip_test

import (
	"testing"
	"testing/synctest"
	"time"
)

// Two nodes have all peers of their settings. They also find a member that those do not name, and that knows neither.
func TestMembersAreJoined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newTestNet(t)
		all := startMany(t, net, 2)
		eventually(t, 2*time.Second, "the two see each other", whole(all, "1 2"))
		all[0].SetMembers(peersUpTo(3))
		synctest.Wait() // the first attempt finds nobody
		all = append(all, start(t, net, 3, addrOf(3), []string{addrOf(3)}, nil))
		eventually(t, 10*time.Second, "all see all", whole(all, "1 2 3"))
	})
}
