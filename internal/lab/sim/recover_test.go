package sim

import (
	"errors"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/protocol"
)

// recover makes a node that is down a cluster of its own.
func (s *testCluster) recover(id protocol.NodeID) core.Survey {
	s.t.Helper()
	survey, err := s.recoverHost(id, func(core.Survey) error { return nil })
	if err != nil {
		s.t.Fatal(err)
	}
	return survey
}

// recoverHost does that unless check returns an error.
func (c *cluster) recoverHost(id protocol.NodeID, check func(core.Survey) error) (survey core.Survey, err error) {
	m := c.machine(id)
	kept := raft.NewInmemSnapshotStore()
	if m.snap != nil {
		meta := m.snap.meta
		sink, err := kept.Create(meta.Version, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex,
			new(consensus.Transport))
		if err != nil {
			return survey, err
		}
		_, _ = sink.Write(m.snap.data)
	}
	remains := core.Remains{Local: id, Identity: m.identity, Position: m.wal.position(m.wal.end()),
		SaveIdentity: func(i core.Identity) error { m.identity = i; return nil },
		Stores:       consensus.Stores{Log: m.logs, Stable: m.logs, Snapshots: kept, Epoch: c.ledger.newestEpoch()}}
	if survey, err = remains.Survey(); err == nil {
		err = check(survey)
	}
	if err == nil {
		err = remains.Recover(survey, fsm.Mark{At: time.Now(), Reason: "the others are gone"})
	}
	if err != nil {
		return survey, err
	}
	list, err := kept.List()
	if err != nil {
		return survey, err
	}
	meta, data, err := kept.Open(list[0].ID)
	if err != nil {
		return survey, err
	}
	raw, err := io.ReadAll(data)
	if err != nil {
		return survey, err
	}
	m.snap = &snapshot{*meta, raw}
	return survey, nil
}

// Two of three nodes are given up, but run again later and are a majority of the old cluster. They stop
// as soon as one of them reaches the new cluster, which goes on. That also holds if they have later terms.
//
//test:long
func TestOldMajorityStops(t *testing.T) {
	for _, later := range []uint64{0, 5000} {
		testOldMajority(t, later)
	}
}

func testOldMajority(t *testing.T, term uint64) {
	t.Helper()
	// Until then there are two primaries, each with writes of its own. The operator must keep clients away.
	o := Options{founders: 3, tolerate: []string{"I1", "I2", "I3", "I4", "I5", "I6", "age"}}
	withClusterOf(t, 4, o, func(t *testing.T, s *testCluster) {
		first := s.primaryAfter(0, 10*time.Second)
		s.await("writes", func() bool { return s.write(first, 5) == 5 })
		survivor := 1 + first.id%3
		old := slices.DeleteFunc([]protocol.NodeID{1, 2, 3}, func(id protocol.NodeID) bool { return id == survivor })
		s.crash(1, 2, 3)
		if survey := s.recover(survivor); len(survey.Voters) != 3 || survey.Epoch == 0 {
			t.Errorf("%+v", survey)
		}
		s.isolate(survivor, true)
		s.restart(survivor)
		var now *process
		s.await("the survivor to be primary", func() bool { now = s.node(survivor); return s.write(now, 1) == 1 })
		for _, id := range old {
			if term > 0 {
				if err := s.machine(id).logs.SetUint64([]byte("CurrentTerm"), term); err != nil {
					t.Fatal(err)
				}
			}
		}
		s.restart(old...)
		s.await("the old majority to have a primary", func() bool {
			return slices.ContainsFunc(old, func(id protocol.NodeID) bool { return s.write(s.node(id), 1) == 1 })
		})

		for _, id := range old {
			if epoch := s.node(id).epoch(); term == 0 && epoch >= now.epoch() {
				t.Errorf("the old cluster is in epoch %d, and the new one in epoch %d", epoch, now.epoch())
			}
		}
		before := now.epoch()
		s.isolate(survivor, false)
		time.Sleep(5 * time.Second)
		for _, id := range old {
			if p := s.node(id); p.Waiting() == "" || s.write(p, 1) != 0 {
				t.Errorf("node %d still takes part: %q", id, p.Waiting())
			}
		}
		if epoch := now.epoch(); s.write(now, 1) != 1 || epoch != before || len(now.Consensus.Voters()) != 1 {
			t.Errorf("the new cluster is disturbed: epoch %d, before %d, voters %v", epoch, before, now.Consensus.Voters())
		}

		// They do not start again, although no node can tell them.
		s.isolate(survivor, true)
		s.crash(old...)
		for _, id := range old {
			if err := s.start(s.machine(id)); !errors.Is(err, core.ErrRemoved) {
				t.Errorf("node %d of the old cluster started again: %v", id, err)
			}
		}
		s.isolate(survivor, false)
		if err := now.Members.Add(t.Context(), 4, core.MemberOptions{AcceptRisk: true}); err != nil {
			t.Fatal(err)
		}
		s.awaitVoters(survivor, 4)
	})
}
