package storetest

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// NewProgramMachine returns a machine with an empty disk. The program on it keeps its snapshots in snapshots, also
// on the machines that AfterCrash returns.
type NewProgramMachine func(t testing.TB, snapshots raft.SnapshotStore) Machine

// programDisks is the number of disk states per crash in RunProgram.
const programDisks = 3

// RunProgram runs hashicorp/raft on a store, and lets the power fail at every disk operation of a bootstrap, a
// snapshot, a compaction, a restore and the installation of a leader's snapshot. After each failure the program
// starts again. It must have all acknowledged commands, become the leader, and write. For known, see Run.
//
// The program bootstraps with logstore.Bootstrap. Its snapshots are in memory, and one that is closed survives.
func RunProgram(t *testing.T, newMachine NewProgramMachine, known ...Deviation) {
	deviations := byCheck(t, known)
	for _, c := range []struct {
		name  string
		check func(*trial)
	}{
		{"CrashInBootstrap", crashInBootstrap},
		{"CrashInSnapshot", crashInSnapshot},
		{"CrashInCompaction", crashInCompaction},
		{"CrashInRestore", crashInRestore},
		{"CrashInInstallation", crashInInstallation},
	} {
		d, deviates := deviations[c.name]
		delete(deviations, c.name)
		run := func(t testing.TB) { atEveryOperation(t, newMachine, c.check) }
		t.Run(c.name, func(t *testing.T) {
			if deviates {
				d.confirm(t, run)
				return
			}
			run(t)
		})
	}
	noneLeft(t, deviations)
}

// atEveryOperation repeats a check with a later crash each time, until the program ends before its crash.
func atEveryOperation(t testing.TB, newMachine NewProgramMachine, check func(*trial)) {
	for at := 1; ; at++ {
		for disk := range uint64(programDisks) {
			r := &trial{t: t, at: at, disk: disk, snapshots: &memorySnapshots{}}
			r.machine = newMachine(t, r.snapshots)
			r.run(check)
			if r.crashed {
				continue
			}
			if at == 1 {
				t.Fatal("the machine did not crash")
			}
			t.Logf("crashed at %d operations", at-1)
			return
		}
	}
}

func crashInBootstrap(r *trial) {
	r.machine.CrashAt(r.at)
	r.open()
	n := r.startAlone()
	r.write(n, 1)
	r.restartAlone(n)
}

// crashInSnapshot takes a first snapshot, after which Raft deletes nothing.
func crashInSnapshot(r *trial) {
	r.open()
	n := r.startAlone()
	r.machine.CrashAt(r.at)
	r.write(n, 1)
	r.await("the snapshot", n.Snapshot())
	r.write(n, 1)
	r.restartAlone(n)
}

func crashInCompaction(r *trial) {
	r.open()
	n := r.startAlone()
	r.write(n, 2*trailingLogs)
	r.machine.CrashAt(r.at)
	r.await("the snapshot", n.Snapshot())
	r.write(n, 1)
	r.restartAlone(n)
}

func crashInRestore(r *trial) {
	r.open()
	n := r.startAlone()
	r.write(n, trailingLogs)
	r.machine.CrashAt(r.at)
	const backup = "backup;"
	meta := &raft.SnapshotMeta{Version: raft.SnapshotVersionMax, Index: 2, Size: int64(len(backup))}
	r.change(n, "the restore", func() error { return n.Restore(meta, strings.NewReader(backup), 0) })
	r.write(n, 1)
	r.restartAlone(n)
}

// crashInInstallation lets a follower miss entries that its leader then deletes.
func crashInInstallation(r *trial) {
	r.open()
	other := newOtherNode()
	leader, follower := r.startPair(other)
	r.await("adding the follower", leader.AddNonvoter(onTrial, onTrial, 0, 0))
	r.write(leader, 2)
	r.catchUp(follower, leader)
	r.stop(leader, follower)

	leader = r.lead(r.start(other))
	r.write(leader, 2*trailingLogs)
	r.await("the leader's snapshot", leader.Snapshot())
	r.stop(leader)

	r.machine.CrashAt(r.at)
	leader, follower = r.startPair(other)
	r.catchUp(follower, leader)
	r.stop(leader, follower)
	want := leader.state.String()

	r.reboot()
	leader, follower = r.startPair(other)
	r.await("giving the follower a vote", leader.AddVoter(onTrial, onTrial, 0, 0))
	r.catchUp(follower, leader)
	r.checkLeads(follower, []string{want})
}

// restartAlone starts a sole voter again, on what the crash has left.
func (r *trial) restartAlone(n *node) {
	r.stop(n)
	r.reboot()
	n = r.start(r.ownNode(true))
	r.checkLeads(n, r.possible)
}

// checkLeads makes n the leader. It must be in one of the states, and apply another command.
func (r *trial) checkLeads(n *node, states []string) {
	r.lead(n)
	before := n.state.String()
	if !slices.Contains(states, before) {
		r.fail("the state is %q, want one of %q", before, states)
	}
	r.write(n, 1)
	if got, want := n.state.String(), fmt.Sprint(before, r.commands, ";"); got != want {
		r.fail("after a write, the state is %q, want %q", got, want)
	}
}
