package raftnode

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, id protocol.NodeID, size int, dir string, opts ...Option) *Node {
	t.Helper()
	n, err := Open(id, size, dir, opts...)
	must(t, err)
	t.Cleanup(func() { must(t, n.Close()) })
	return n
}

func committed(t *testing.T, n *Node, after uint64) (all []Entry) {
	t.Helper()
	for e, err := range n.Committed(after) {
		must(t, err)
		all = append(all, e)
	}
	return all
}

func header(id protocol.NodeID) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id.String()), Addr: []byte(address(id))}
}

func appending(from protocol.NodeID, term, commit uint64, entries ...*raft.Log) Message {
	return Message{From: from, To: 1, AppendEntriesRequest: &AppendEntriesRequest{RPCHeader: header(from), Term: term,
		LeaderCommitIndex: commit, Entries: entries}}
}

func TestEntriesOfADeposedLeaderAreNotCommitted(t *testing.T) {
	n := open(t, 1, 3, t.TempDir(), WithElectionTimeout(time.Hour))
	shared, stale := &raft.Log{Index: 1, Term: 1, Type: raft.LogNoop}, &raft.Log{Index: 2, Term: 1, Type: raft.LogNoop}
	must(t, n.Deliver(appending(2, 1, 0, shared, stale)))
	must(t, n.Deliver(appending(3, 2, 2, shared)))
	if n.CommitIndex() != 1 || n.LastIndex() != 2 || n.Leader() != 3 {
		t.Errorf("committed %d of %d under node %d, want 1 of 2 under node 3", n.CommitIndex(), n.LastIndex(), n.Leader())
	}
}

func TestVoteSurvivesARestart(t *testing.T) {
	dir := t.TempDir()
	for _, candidate := range []protocol.NodeID{2, 3} {
		n := open(t, 1, 3, dir, WithElectionTimeout(time.Hour))
		must(t, n.Deliver(Message{From: candidate, To: 1, VoteRequest: &VoteRequest{RPCHeader: header(candidate), Term: 5}}))
		if granted := (<-n.Messages()).VoteResponse.Granted; granted != (candidate == 2) {
			t.Errorf("vote for node %d: %t", candidate, granted)
		}
		must(t, n.Close())
	}
	if state, _ := os.ReadFile(filepath.Join(dir, "raft_state.json")); !strings.Contains(string(state), `"voted_for": 2`) {
		t.Errorf("raft_state.json: %s", state)
	}
}

func TestContinuesDirectoriesOfAionDB(t *testing.T) {
	for _, name := range []string{"fresh_vote", "full", "trimmed_front"} {
		synctest.Test(t, func(t *testing.T) {
			dir := t.TempDir()
			must(t, os.CopyFS(dir, os.DirFS("../jsonlstore/testdata/interop/"+name)))
			lines, _ := os.ReadFile(filepath.Join(dir, jsonlstore.LogFile))
			n := open(t, 1, 1, dir)
			last := n.LastIndex()
			time.Sleep(5 * DefaultElectionTimeout)
			index, err := n.Propose(t.Context(), command.RemoveNode{NodeID: 9})
			must(t, err)
			if got := len(committed(t, n, 0)); index != last+2 || got != strings.Count(string(lines), "\n")+2 {
				t.Errorf("%s: index %d after %d, and %d entries", name, index, last, got)
			}
		})
	}
}

func TestRejects(t *testing.T) {
	used, foreign := t.TempDir(), t.TempDir()
	closed := open(t, 1, 3, used)
	must(t, closed.Close())
	store, err := jsonlstore.Open(foreign)
	must(t, err)
	voters := &raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration}
	must(t, errors.Join(store.StoreLog(voters), store.Close()))
	n := open(t, 1, 3, t.TempDir())
	failure := func(_ any, err error) error { return err }
	for want, err := range map[string]error{
		"cluster size 0":          failure(Open(1, 0, used)),
		"node ID 4":               failure(Open(4, 3, used)),
		"election timeout 5ns":    failure(Open(1, 3, used, WithElectionTimeout(5))),
		"not to node 2 of 3":      failure(Open(2, 3, used)),
		"not to node 1 of 1":      failure(Open(1, 1, used)),
		"entry 1: LogConfig":      failure(Open(1, 3, foreign)),
		"not the leader":          failure(n.Propose(t.Context(), command.Noop{})),
		"malformed command":       failure(n.Propose(t.Context(), nil)),
		"is closed":               failure(closed.Propose(t.Context(), command.Noop{})),
		"node is closed":          closed.Deliver(appending(2, 1, 0)),
		"it is for node 3":        n.Deliver(Message{From: 2, To: 3}),
		"another of the nodes":    n.Deliver(appending(4, 1, 0)),
		"0 requests and response": n.Deliver(Message{From: 2, To: 1}),
		"not contiguous":          n.Deliver(appending(2, 1, 0, nil)),
		"is not a command":        n.Deliver(appending(2, 1, 0, voters)),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
