package attach

import (
	"bytes"
	"errors"
	"fmt"
	"runtime/pprof"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/hashicorp/raft"
)

// These are the two faults of hashicorp/raft that a program can provoke, and that no caller can prevent. TestSeeds
// checks the lease through both.

// blocksATransfer reports whether a run leaves a goroutine of Raft in a transfer for good.
func blocksATransfer(run func()) (blocks bool) {
	count := func() int {
		var stacks bytes.Buffer
		_ = pprof.Lookup("goroutine").WriteTo(&stacks, 2) // a buffer does not fail
		return strings.Count(stacks.String(), "(*Raft).leadershipTransfer(")
	}
	before := count()
	defer func() {
		if p := recover(); p != nil {
			if blocks = strings.Contains(fmt.Sprint(p), "blocked goroutines remain") && count() > before; !blocks {
				panic(p)
			}
		}
	}()
	run()
	return false
}

// restartIfBlocked follows the manual for a leader that refuses all writes after a transfer.
func (r *rig) restartIfBlocked() {
	for _, s := range r.servers {
		refuses := func() bool { return errors.Is(s.raft.Barrier(timeout).Error(), raft.ErrLeadershipTransferInProgress) }
		if !s.leads() || !refuses() {
			continue
		}
		if r.pass(time.Minute); refuses() {
			r.want(s.Check(0), fencing.ErrLeaseExpired)
			s.crash()
			s.boot()
			s.attach(s.cfg)
		}
	}
}

//test:long
func TestPlainRaftCanBlockInATransfer(t *testing.T) {
	play := func(r *rig) {
		r.pass(10 * time.Second)
		s := r.servers[slices.IndexFunc(r.servers, (*server).leads)]
		dead := r.other(s)
		dead.crash()
		r.must(s.raft.Barrier(timeout).Error())
		r.pass(25 * time.Second) // its replication backs off
		for range 3 {
			s.raft.LeadershipTransferToServer(dead.id, dead.wire.LocalAddr())
			r.pass(2 * timeout)
		}
	}
	for seed := range uint64(50) { // a replication that ends may still take the first request
		if blocksATransfer(func() { withRig(t, seed, 3, play) }) {
			return
		}
	}
	t.Error("no transfer has blocked")
}

// splitOverVoters reports whether Raft elects nobody for a minute, while the servers disagree on who votes.
func (r *rig) splitOverVoters() bool {
	for range time.Minute / timeout {
		if slices.ContainsFunc(r.servers, (*server).leads) {
			return false
		}
		r.pass(timeout)
	}
	members := func(s *server) []raft.Server { return s.raft.GetConfiguration().Configuration().Servers }
	return slices.ContainsFunc(r.servers, func(s *server) bool { return !slices.Equal(members(s), members(r.servers[0])) })
}

func (s *server) leads() bool { return s.raft.State() == raft.Leader }

// Nothing is attached here, so TestSeeds cannot demand a job in this state.
//
//test:long
func TestPlainRaftCanSplitOverItsVoters(t *testing.T) {
	withRig(t, 1, 2, func(r *rig) {
		if r.pass(time.Minute); r.splitOverVoters() {
			r.t.Fatal("a sound cluster counts as split")
		}
		s := r.servers[slices.IndexFunc(r.servers, (*server).leads)]
		s.side.Store(1)
		r.connect()
		r.want(s.raft.DemoteVoter(s.id, 0, timeout).Error(), raft.ErrLeadershipLost)
		r.pass(time.Second)
		if r.heal(); !r.splitOverVoters() {
			r.t.Error("Raft has elected a leader")
		}
	})
}
