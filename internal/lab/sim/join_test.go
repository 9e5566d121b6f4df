package sim

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A majority that has lost its disks does not begin a new cluster, whether the third node is
// down, runs or comes back.
//
//test:long
func TestMajorityWithoutDisksBeginsNoCluster(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		epoch, others := first.epoch(), s.others(first.id)
		s.crash(1, 2, 3)
		for _, id := range others {
			s.wipe(id)
		}
		s.restart(others...)
		time.Sleep(20 * time.Second)
		s.restart(first.id)
		time.Sleep(20 * time.Second)
		for _, p := range s.all() {
			if status := p.Driver.Status(); status.Primary != protocol.NoNode || p.Guard.Check(epoch+1) == nil {
				t.Errorf("node %d: %+v", p.id, status)
			}
			if waits := p.Waiting() != ""; waits != slices.Contains(others, p.id) {
				t.Errorf("node %d waits: %q", p.id, p.Waiting())
			}
		}
	})
}

// A voter that has lost its disk has no vote until an operator replaces it. Then it gets one
// when it has caught up, and counts as a copy of new writes.
//
//test:long
func TestReplaceVoter(t *testing.T) {
	for _, primary := range []bool{false, true} {
		withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
			epoch, lost := first.epoch(), s.others(first.id)[0]
			if primary {
				lost = first.id
			}
			s.crash(lost)
			old := s.wipe(lost)
			if primary {
				first = s.primaryAfter(epoch, 5*time.Second)
			}
			mark := core.MemberOptions{Mark: fsm.Mark{Reason: "its disk has died"}}
			if err := first.Members.Replace(t.Context(), lost, mark); err == nil {
				t.Error("replaced a node that does not run")
			}
			s.restart(lost)
			time.Sleep(5 * time.Second)
			if voters := first.Consensus.Voters(); s.node(lost).Waiting() == "" || len(voters) != 3 {
				t.Errorf("a node with an empty disk takes part; the voters are %v", voters)
			}
			for _, p := range s.all() {
				if got := p.Roster.LostVoters(); p.id != lost && !slices.Equal(got, []protocol.NodeID{lost}) {
					t.Errorf("node %d finds that the nodes %v have lost their directories, want %d", p.id, got, lost)
				}
			}
			if err := first.Members.Replace(t.Context(), lost, mark); err != nil {
				t.Fatal(err)
			}
			voters := func() int { // a primary confirms its quorum with a write
				s.write(s.primaryAfter(0, time.Second), 1)
				return len(first.Consensus.Voters())
			}
			s.await("the vote to be taken", func() bool { return voters() == 2 })
			s.await("the vote to be given back", func() bool { return voters() == 3 })
			for _, p := range s.all() {
				if why, others := p.Waiting(), p.Roster.LostVoters(); why != "" || len(others) > 0 {
					t.Errorf("node %d waits: %q; without a directory: %v", p.id, why, others)
				}
			}
			if err := first.Members.Replace(t.Context(), lost, mark); err == nil {
				t.Error("replaced a node that has its disk")
			}
			// The old disk is found again.
			s.crash(lost)
			current := s.swap(lost, old)
			if err := s.start(s.machine(lost)); !errors.Is(err, core.ErrReplaced) {
				t.Errorf("started with a directory that was replaced: %v", err)
			}
			s.swap(lost, current)
			s.restart(lost)

			// With the other node dead, the new voter is needed for every write.
			time.Sleep(time.Second)
			now := s.primaryAfter(0, time.Second)
			for _, id := range s.others(now.id) {
				if id != lost {
					s.crash(id)
					defer s.restart(id)
				}
			}
			next := s.primaryAfter(0, 5*time.Second)
			s.await("a write", func() bool { return s.write(next, 1) == 1 })
		})
	}
}

// A node that starts with an old copy of its disk has forgotten promises and log entries. The
// other nodes remember them.
func TestOldCopyOfADirectoryIsRefused(t *testing.T) {
	changes := map[string]func(s *testCluster, first *process){
		"a promise": func(s *testCluster, first *process) {
			s.crash(first.id)
			s.primaryAfter(first.epoch(), 5*time.Second)
			s.restart(first.id)
		},
		"a log entry": func(s *testCluster, first *process) {
			s.rule(command.KvWrite{Key: []byte("k"), Value: []byte("v")}, nil)
		},
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
				id := s.others(first.id)[0]
				s.crash(id)
				old := s.copyDisk(id)
				s.restart(id)
				s.settledOn(first)
				change(s, first)
				time.Sleep(2 * time.Second)
				s.crash(id)
				current := s.swap(id, old)
				if err := s.start(s.machine(id)); !errors.Is(err, core.ErrOldCopy) {
					t.Fatalf("started with an old copy: %v", err)
				}
				s.swap(id, current)
				s.restart(id)
				s.settledOn(s.primaryAfter(0, time.Second))
			})
		})
	}
}

// A node that has lost only Raft's log has forgotten its votes too, although its identity is
// still there.
func TestLostLogIsALostDirectory(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		id := s.others(first.id)[0]
		s.crash(id)
		left := s.wipe(id)
		left.logs, left.snap = logstore.NewMemory(), nil
		s.swap(id, left)
		s.restart(id)
		time.Sleep(5 * time.Second)
		if s.node(id).Waiting() == "" {
			t.Error("the node takes part in the cluster")
		}
	})
}
