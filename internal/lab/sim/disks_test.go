package sim

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A key is on the leader and on one follower, whose log then goes back. The two followers elect nobody.
func TestShortenedLogDoesNotLead(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		back, away := s.others(first.id)[0], s.others(first.id)[1]
		s.crash(away)
		old := s.node(back).store.Clone()
		s.rule(command.KvWrite{Key: []byte("k"), Value: []byte("v")}, nil)
		time.Sleep(time.Second)
		s.crash(back, first.id)
		s.machine(back).logs = old
		s.restart(back, away)
		time.Sleep(5 * time.Second)
		if why := s.node(back).Custodian.Trouble(back); s.primary() != nil || !strings.Contains(why, "committed entries") {
			t.Fatalf("there is a primary, or no reason: %q", why)
		}
		s.restart(first.id)
		s.primaryAfter(0, 10*time.Second).FSM.Read(func(state *fsm.State) {
			if _, there := state.KVGet([]byte("k")); !there {
				t.Error("the key is lost")
			}
		})
	})
}

// Directories without founders get one identity of the cluster, but only when no node has an older version.
//
//test:long
func TestOldClusterGetsAnIdentity(t *testing.T) {
	withClusterOf(t, 3, Options{older: 3}, func(t *testing.T, s *testCluster) {
		s.settledOn(s.primaryAfter(0, 10*time.Second))
		restart := func(older protocol.NodeID) map[string]bool {
			s.crash(1, 2, 3)
			time.Sleep(5 * time.Second)
			for _, m := range s.machines {
				m.identity.Founders = nil
			}
			s.older = older
			s.restart(1, 2)
			s.primaryAfter(0, 10*time.Second)
			s.restart(3)
			time.Sleep(3 * time.Second)
			ids := map[string]bool{}
			for _, p := range s.all() {
				id, _ := p.Custodian.Identities()
				ids[id] = true
			}
			return ids
		}
		if ids := restart(3); len(ids) != 1 || !ids[""] {
			t.Errorf("identities beside an older node: %v", ids)
		}
		if ids := restart(protocol.NoNode); len(ids) != 1 || ids[""] {
			t.Errorf("identities after the upgrade: %v", ids)
		}
	})
}

// The log names its cluster, so a foreign directory is refused even without its identity file.
//
//test:long
func TestForeignDirectoryIsRefused(t *testing.T) {
	disks := foreignDisks(t)
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		id := s.others(first.id)[0]
		s.crash(id)
		for _, identity := range []core.Identity{disks[id-1].identity, core.NewIdentity()} {
			disks[id-1].identity = identity
			s.swap(id, disks[id-1])
			if err := s.start(s.machine(id)); !errors.Is(err, core.ErrOtherCluster) {
				t.Fatalf("started with a foreign directory: %v", err)
			}
		}
	})
}

// The best replica has its database, and has lost its state directory. A witness that leads turns to the other one.
func TestWitnessPassesOverNodeWithoutState(t *testing.T) {
	withClusterOf(t, 3, Options{witness: 3}, func(t *testing.T, s *testCluster) {
		s.settledOn(s.primaryAfter(0, 10*time.Second))
		time.Sleep(time.Second)
		s.crash(2)
		s.rule(command.KvWrite{Key: []byte("only the witness can lead"), Value: []byte("v")}, nil)
		s.crash(1)
		data := s.wipe(1).wal
		s.machine(1).wal = data
		s.restart(1, 2)
		if p := s.primaryAfter(0, 20*time.Second); p.id != 2 {
			t.Errorf("node %d is primary", p.id)
		}
	})
}

// The last primary returns with an emptied database. Whichever node leads, both say that there is no primary, and why.
func TestLackIsShownOnEveryNode(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, s *testCluster, first *process) {
		time.Sleep(time.Second)
		s.crash(1, 2)
		s.machine(first.id).wal = wal{}
		s.restart(1, 2)
		time.Sleep(5 * time.Second)
		for _, p := range s.all() {
			if status, why := p.Driver.Status(), p.Custodian.Trouble(first.id); status.Primary != protocol.NoNode ||
				!strings.Contains(why, "lacks writes") {
				t.Errorf("node %d: %q, %+v", p.id, why, status)
			}
		}
		if err := s.node(1).Orders.Permit(t.Context(), first.id, fsm.Mark{}); err != nil {
			t.Fatal(err)
		}
		s.settledOn(s.primaryAfter(0, 10*time.Second)) // the ledger finds nothing lost
	})
}
