package consensus

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// Raft would panic at these messages. They are refused, and the node goes on.
func TestMessagesThatRaftCannotDecode(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		time.Sleep(time.Second)
		leader, to := all[0], all[1]
		term, last, id, addr := to.raft.CurrentTerm(), to.raft.LastIndex(), ServerID(to.trans.local), to.inner.LocalAddr()
		for want, entry := range map[string]*raft.Log{
			"is missing":           nil,
			"unknown type":         {Index: last + 1, Term: term, Type: 99},
			"decode configuration": {Index: last + 1, Term: term, Type: raft.LogConfiguration, Data: []byte("?")},
		} {
			err := leader.inner.AppendEntries(id, addr, &raft.AppendEntriesRequest{RPCHeader: header, Term: term,
				PrevLogEntry: last, PrevLogTerm: term, Entries: []*raft.Log{entry}}, new(raft.AppendEntriesResponse))
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
		err := leader.inner.InstallSnapshot(id, addr, &raft.InstallSnapshotRequest{RPCHeader: header, Term: term,
			SnapshotVersion: raft.SnapshotVersionMax, LastLogIndex: last + 9, LastLogTerm: term, Configuration: []byte("?")},
			new(raft.InstallSnapshotResponse), strings.NewReader(""))
		if err == nil || !strings.Contains(err.Error(), "decode configuration") {
			t.Errorf("a snapshot with a damaged configuration: %v", err)
		}
		if to.raft.LastIndex() != last || to.cons.Err() != nil {
			t.Errorf("the log ends at %d, want %d; failure: %v", to.raft.LastIndex(), last, to.cons.Err())
		}
	})
}
