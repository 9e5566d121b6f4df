package consensus

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/pace"
)

// A snapshot that arrives after later entries does not remove them.
func TestSnapshotThatComesLate(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, follower := all[0], all[1]
		write := func(n int) { leader.write(t, n) }
		write(5)
		request, snapshot := leader.takeSnapshot(t)
		write(5)
		time.Sleep(time.Second)
		before := follower.raft.AppliedIndex()
		var answer raft.InstallSnapshotResponse
		rest := bytes.NewReader(snapshot)
		if err := leader.inner.InstallSnapshot("", follower.inner.LocalAddr(), request, &answer, rest); err != nil ||
			!answer.Success {
			t.Errorf("answered %+v, %v", answer, err)
		}
		if rest.Len() > 0 {
			t.Errorf("%d bytes of it are still on the connection", rest.Len())
		}
		if now := follower.raft.AppliedIndex(); now < before {
			t.Errorf("the follower went back from %d to %d", before, now)
		}
		write(5)
		time.Sleep(time.Second)
		if now := follower.raft.AppliedIndex(); now < before+5 {
			t.Errorf("the follower is at %d, and was at %d before 5 more writes", now, before)
		}
	})
}

// A follower installs a complete snapshot that is ahead of its log.
func TestSnapshotIsInstalled(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, follower := all[0], all[1]
		for _, other := range []*member{leader, all[2]} {
			other.inner.Disconnect(follower.inner.LocalAddr())
		}
		leader.write(t, 5)
		request, snapshot := leader.takeSnapshot(t)
		var answer raft.InstallSnapshotResponse
		if err := sendTo(follower, request, &answer, bytes.NewReader(snapshot)); err != nil || !answer.Success {
			t.Fatalf("answered %+v, %v", answer, err)
		}
		if at := follower.raft.AppliedIndex(); at != request.LastLogIndex || follower.fsm.Applied() != at {
			t.Errorf("the follower is at %d, its state at %d, and the snapshot at %d",
				at, follower.fsm.Applied(), request.LastLogIndex)
		}
		if found := follower.snapshots(t); len(found) != 1 || strings.HasSuffix(found[0], ".tmp") {
			t.Errorf("the follower has the snapshots %v", found)
		}
	})
}

// A node that reads a large snapshot still votes.
func TestVoteWhileSnapshotIsRead(t *testing.T) {
	const reading = 30 * time.Second
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, follower := all[0], all[1]
		for _, other := range []*member{leader, all[2]} {
			other.inner.Disconnect(follower.inner.LocalAddr())
		}
		leader.write(t, 5)
		request, snapshot := leader.takeSnapshot(t)
		for _, other := range []*member{leader, all[2]} {
			other.inner.Connect(follower.inner.LocalAddr(), follower.inner)
		}
		request.LastLogIndex += 1000 // the follower has the entries before it
		follower.restoring.Store(int64(reading))
		ended := make(chan error, 1)
		go func() { ended <- sendTo(follower, request, &raft.InstallSnapshotResponse{}, bytes.NewReader(snapshot)) }()
		time.Sleep(time.Second)
		leader.isolate(all)
		time.Sleep(time.Second)
		if all[1].raft.State() != raft.Leader && all[2].raft.State() != raft.Leader {
			t.Error("no other leader after a second")
		}
		<-ended
	})
}

// The leader stops in the middle of a snapshot. Its receiver still votes, and removes the
// part that it has.
func TestLeaderStopsDuringSnapshot(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, follower := all[0], all[1]
		leader.write(t, 5)
		request, snapshot := leader.takeSnapshot(t)
		request.LastLogIndex += 1000 // the follower lacks it
		data, sender := pipe()
		ended := make(chan error, 1)
		go func() { ended <- sendTo(follower, request, &raft.InstallSnapshotResponse{}, data) }()
		if _, err := sender.Write(snapshot[:len(snapshot)/2]); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if leader.raft.State() != raft.Leader {
			t.Error("the leader was replaced during the transfer")
		}
		leader.isolate(all)
		time.Sleep(time.Second)
		if all[1].raft.State() != raft.Leader && all[2].raft.State() != raft.Leader {
			t.Error("no other leader after a second")
		}
		if found := follower.snapshots(t); len(found) != 1 {
			t.Errorf("the follower has %v, want a part of one", found)
		}
		time.Sleep(pace.Near.Work())
		if found := follower.snapshots(t); len(found) > 0 {
			t.Errorf("the follower keeps %v", found)
		}
		if _, err := sender.Write(snapshot[len(snapshot)/2:]); err != nil {
			t.Fatal(err)
		}
		_ = sender.Close()
		if err := <-ended; err == nil {
			t.Error("a snapshot without its beginning was accepted")
		}
	})
}

// A newer snapshot ends the reception of an earlier one, whose sender may have stopped. A
// connection that breaks leaves no part either.
func TestSnapshotIsSentAgain(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, follower := all[0], all[1]
		leader.write(t, 5)
		request, snapshot := leader.takeSnapshot(t)
		request.LastLogIndex += 1000
		var senders []*io.PipeWriter
		ended := make(chan error, 2)
		for range 2 {
			data, sender := pipe()
			senders = append(senders, sender)
			go func() { ended <- sendTo(follower, request, &raft.InstallSnapshotResponse{}, data) }()
			if _, err := sender.Write(snapshot[:1]); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Millisecond)
			if found := follower.snapshots(t); len(found) != 1 {
				t.Errorf("the follower has %v, want one part", found)
			}
		}
		for _, sender := range senders {
			_ = sender.Close()
			if err := <-ended; err == nil {
				t.Error("an incomplete snapshot was accepted")
			}
		}
		if found := follower.snapshots(t); len(found) > 0 {
			t.Errorf("the follower keeps %v", found)
		}
	})
}

// pipe returns an io.Pipe that breaks after a minute, because virtual time never ends.
func pipe() (*io.PipeReader, *io.PipeWriter) {
	data, sender := io.Pipe()
	time.AfterFunc(time.Minute, func() { _ = sender.Close() })
	return data, sender
}

// write commits n entries.
func (m *member) write(t *testing.T, n int) {
	t.Helper()
	for range n {
		data, err := command.Encode(command.UpdateConfig{Key: "k", Value: time.Now().String()})
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := m.cons.Propose(bounded(t, time.Second), data); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond)
	}
}

// takeSnapshot returns a snapshot of the leader's state, and the request that sends it.
func (m *member) takeSnapshot(t *testing.T) (*raft.InstallSnapshotRequest, []byte) {
	t.Helper()
	taken := m.raft.Snapshot()
	if err := taken.Error(); err != nil {
		t.Fatal(err)
	}
	meta, data, err := taken.Open()
	if err != nil {
		t.Fatal(err)
	}
	defer data.Close()
	snapshot, err := io.ReadAll(data)
	if err != nil {
		t.Fatal(err)
	}
	return &raft.InstallSnapshotRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leaderOf(m)),
			Addr: m.trans.EncodePeer(raft.ServerID(leaderOf(m)), m.inner.LocalAddr())},
		SnapshotVersion: meta.Version, Term: m.raft.CurrentTerm(), LastLogIndex: meta.Index, LastLogTerm: meta.Term,
		Configuration: raft.EncodeConfiguration(meta.Configuration), ConfigurationIndex: meta.ConfigurationIndex,
		Size: int64(len(snapshot))}, snapshot
}

// sendTo sends a snapshot over a connection of its own.
func sendTo(m *member, request *raft.InstallSnapshotRequest, answer *raft.InstallSnapshotResponse,
	data io.Reader) error {
	_, connection := raft.NewInmemTransportWithTimeout("sender", time.Minute)
	connection.Connect(m.inner.LocalAddr(), m.inner)
	return connection.InstallSnapshot("", m.inner.LocalAddr(), request, answer, data)
}

// isolate disconnects a member from the others, in both directions.
func (m *member) isolate(all []*member) {
	m.inner.DisconnectAll()
	for _, other := range all {
		other.inner.Disconnect(m.inner.LocalAddr())
	}
}

// snapshots returns the names of the snapshots on the member's disk, including incomplete
// ones.
func (m *member) snapshots(t *testing.T) (names []string) {
	t.Helper()
	found, err := os.ReadDir(filepath.Join(m.snaps, "snapshots"))
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range found {
		names = append(names, f.Name())
	}
	return names
}

// A node has received a snapshot and one later entry that no quorum has. It follows the next leader,
// although it has deleted the entries that this leader wants to compare.
func TestLogDivergesAfterSnapshot(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, follower := all[0], all[1]
		leader.write(t, 5)
		for _, other := range []*member{leader, all[2]} {
			other.inner.Disconnect(follower.inner.LocalAddr())
		}
		leader.write(t, 5)
		request, snapshot := leader.takeSnapshot(t)
		if err := sendTo(follower, request, &raft.InstallSnapshotResponse{}, bytes.NewReader(snapshot)); err != nil {
			t.Fatal(err)
		}
		appendTo(t, follower, request, &raft.Log{Index: request.LastLogIndex, Term: request.LastLogTerm},
			[]*raft.Log{{Index: request.LastLogIndex + 1, Term: request.Term - 1, Type: raft.LogNoop}})
		followsAgain(t, follower, leader, all[2])
	})
}

// A snapshot replaces a log that differs from the leader's and ends at the same index.
func TestSnapshotEndsWithALogThatDiffers(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, follower := all[0], all[1]
		leader.write(t, 5)
		for _, other := range []*member{leader, all[2]} {
			other.inner.Disconnect(follower.inner.LocalAddr())
		}
		leader.write(t, 5)
		request, snapshot := leader.takeSnapshot(t)
		end, err := follower.trans.log.LastIndex()
		if err != nil || end >= request.LastLogIndex {
			t.Fatalf("the follower's log ends at %d: %v", end, err)
		}
		var tail []*raft.Log
		for index := end + 1; index <= request.LastLogIndex; index++ {
			tail = append(tail, &raft.Log{Index: index, Term: request.Term - 1, Type: raft.LogNoop})
		}
		appendTo(t, follower, request, follower.entries(t, end, end)[0], tail)
		if err := sendTo(follower, request, &raft.InstallSnapshotResponse{}, bytes.NewReader(snapshot)); err != nil {
			t.Fatal(err)
		}
		appendTo(t, follower, request, &raft.Log{Index: request.LastLogIndex, Term: request.LastLogTerm},
			[]*raft.Log{{Index: request.LastLogIndex + 1, Term: request.Term - 1, Type: raft.LogNoop}})
		followsAgain(t, follower, leader, all[2])
	})
}

// followsAgain connects a follower to the others, and checks that it gets everything the leader has.
func followsAgain(t *testing.T, follower, leader, other *member) {
	t.Helper()
	leader.inner.Connect(follower.inner.LocalAddr(), follower.inner)
	other.inner.Connect(follower.inner.LocalAddr(), follower.inner)
	leader.write(t, 5)
	time.Sleep(20 * time.Second)
	if got, want := follower.fsm.Applied(), leader.fsm.Applied(); got != want {
		t.Errorf("the follower is at %d after 20 seconds, and the leader at %d", got, want)
	}
}

// appendTo sends entries of the leader's term to a follower, without saying that they are committed.
func appendTo(t *testing.T, m *member, from *raft.InstallSnapshotRequest, previous *raft.Log, entries []*raft.Log) {
	t.Helper()
	_, connection := raft.NewInmemTransportWithTimeout("sender", time.Minute)
	connection.Connect(m.inner.LocalAddr(), m.inner)
	var answer raft.AppendEntriesResponse
	err := connection.AppendEntries("", m.inner.LocalAddr(), &raft.AppendEntriesRequest{RPCHeader: from.RPCHeader,
		Term: from.Term, PrevLogEntry: previous.Index, PrevLogTerm: previous.Term, Entries: entries}, &answer)
	if err != nil || !answer.Success {
		t.Fatalf("answered %+v, %v", answer, err)
	}
}

// entries returns a part of a member's log.
func (m *member) entries(t *testing.T, from, to uint64) (entries []*raft.Log) {
	t.Helper()
	for index := from; index <= to; index++ {
		entry := new(raft.Log)
		if err := m.trans.log.GetLog(index, entry); err != nil {
			t.Fatalf("entry %d of %d to %d: %v", index, from, to, err)
		}
		entries = append(entries, entry)
	}
	return entries
}

// A snapshot ends inside the log of a node. What follows in that log stays if it continues the snapshot,
// because the node has confirmed it. Otherwise the node follows the leader from the snapshot on, and
// confirms nothing that it lacks.
func TestSnapshotEndsInsideTheLog(t *testing.T) {
	for _, differs := range []bool{false, true} {
		t.Run(map[bool]string{false: "same", true: "different"}[differs], func(t *testing.T) {
			inCluster(t, 3, func(t *testing.T, all []*member) {
				leader, follower := all[0], all[1]
				leader.write(t, 5)
				time.Sleep(time.Second)
				for _, other := range []*member{leader, all[2]} {
					other.inner.Disconnect(follower.inner.LocalAddr())
				}
				shared, _ := follower.trans.log.LastIndex()
				leader.write(t, 5)
				request, snapshot := leader.takeSnapshot(t)
				leader.write(t, 5)
				last, _ := leader.trans.log.LastIndex()
				more := leader.entries(t, shared+1, last)
				if differs {
					for _, entry := range more {
						entry.Term++
					}
				}
				appendTo(t, follower, request, leader.entries(t, shared, shared)[0], more)
				var answer raft.InstallSnapshotResponse
				if err := sendTo(follower, request, &answer, bytes.NewReader(snapshot)); err != nil || !answer.Success {
					t.Fatalf("answered %+v, %v", answer, err)
				}
				if kept, _ := follower.trans.log.LastIndex(); !differs && kept != last {
					t.Errorf("the log ends at %d after the snapshot, want %d", kept, last)
				}
				err := follower.trans.RequestPreVote("", all[2].inner.LocalAddr(), &raft.RequestPreVoteRequest{},
					&raft.RequestPreVoteResponse{})
				if errors.Is(err, errReplaced) != differs {
					t.Errorf("the node asks for votes: %v", err)
				}
				followsAgain(t, follower, leader, all[2])
				last, _ = follower.trans.log.LastIndex()
				for i, entry := range follower.entries(t, request.LastLogIndex+1, last) {
					if want := leader.entries(t, entry.Index, entry.Index)[0]; entry.Term != want.Term {
						t.Errorf("entry %d after the snapshot has term %d, want %d", i+1, entry.Term, want.Term)
					}
				}
			})
		})
	}
}

// The last message of a leader is a snapshot for a node that already stands for election.
func TestCandidateForgetsTheSenderOfASnapshot(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, follower := all[0], all[1]
		follower.isolate(all)
		leader.write(t, 10)
		request, data := leader.takeSnapshot(t)
		time.Sleep(5 * time.Second)
		if follower.raft.State() != raft.Candidate {
			t.Fatalf("the node is %v", follower.raft.State())
		}
		var answer raft.InstallSnapshotResponse
		if err := sendTo(follower, request, &answer, bytes.NewReader(data)); err != nil || !answer.Success {
			t.Fatalf("%+v, %v", answer, err)
		}
		if state := follower.raft.State(); state != raft.Follower {
			t.Errorf("the node is %v, and so campaigns against the leader that it has just heard", state)
		}
		time.Sleep(5 * time.Second)
		if _, id := follower.raft.LeaderWithID(); id != "" {
			t.Errorf("it still has the leader %s, and so refuses its vote", id)
		}
	})
}
