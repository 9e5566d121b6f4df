package proxy

import (
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
)

func (r *rig) expectLogged(part string) {
	r.t.Helper()
	eventually(r.t, "the log says "+part, func() bool { return strings.Contains(r.logged.String(), part) })
}

//test:long
func TestProxyWarnsIfNoStreamLeadsToThePrimary(t *testing.T) {
	const warning = "cannot reach the API of the primary's node"
	r := newRig(t)
	r.promote()
	if strings.Contains(r.logged.String(), warning) {
		t.Error("it warns although it has the primary's stream")
	}
	r.announce(func(s *api.PrimaryState) { s.Epoch, s.Primary = s.Epoch+1, 2 })
	r.expectLogged(warning)
}

// The status of a node does not tell an older guard from today's.
func TestProxyWarnsOfAServerThatListsNoSettings(t *testing.T) {
	t.Parallel()
	r := startRig(t, realServers(t).plain, "127.0.0.1:0", Config{Server: "sslmode=disable"})
	r.connect("app").must("select 1")
	r.expectLogged("no aiondb_guard, or an older one")
}

func TestErrorNamesTheLockThatKeptASessionFromMoving(t *testing.T) {
	r := newRig(t)
	table, c, locker := r.table("n int"), r.connect("app"), r.direct()
	resume := r.pauseChores() // with a snapshot from before the lock, the session would try to move
	c.must("prepare cached as select n from " + table)
	locker.must("begin; lock " + table)
	c.must("select 1")
	resume()
	r.until("held up by a lock", 1, func(s *session) bool { return s.unread != "" })
	r.replace()
	c.expectClosed("prepared statements was locked")
}

func TestWrongServerSettingIsNamedAlone(t *testing.T) {
	_, err := New(Config{Nodes: []Node{&node{}}, Server: "sslmode=verify"})
	if err == nil || !strings.Contains(err.Error(), "sslmode is invalid") || strings.Contains(err.Error(), "unknown") {
		t.Errorf("got %v", err)
	}
}
