//go:build unix

package main

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/jobcopies"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// onCandidacy is a log that is called after Raft has become a candidate, and before it raises its term.
type onCandidacy func()

func (f onCandidacy) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("entering candidate state")) {
		f()
	}
	return len(line), nil
}

func TestCandidateVotesAfterALateHeartbeat(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	*id, *timeout = 1, time.Hour
	addrs := strings.Split(jobcopies.Addrs(t), ",")
	target := raft.ServerAddress(addrs[0])
	from := func(name, addr string) raft.RPCHeader {
		return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(name), Addr: []byte(addr)}
	}
	leader, rival := from("server-2", addrs[1]), from("server-3", addrs[2])
	caller := func(patience time.Duration) *raft.NetworkTransport {
		transport, err := raft.NewTCPTransport("127.0.0.1:0", nil, 1, patience, io.Discard)
		must(err)
		t.Cleanup(func() { must(transport.Close()) })
		return transport
	}
	hasty, patient := caller(200*time.Millisecond), caller(jobcopies.Patience)
	heartbeat := onCandidacy(func() { // times out, unless it bypasses Raft's main loop
		_ = hasty.AppendEntries("", target, &raft.AppendEntriesRequest{RPCHeader: leader, Term: 1},
			new(raft.AppendEntriesResponse))
	})
	store, err := jsonlstore.Open(t.TempDir())
	must(err)
	defer store.Close()
	r, err := startRaft(addrs, store, raft.NewInmemSnapshotStore(), hclog.New(&hclog.LoggerOptions{Output: heartbeat}))
	must(err)
	defer func() { must(r.Shutdown().Error()) }()

	must(patient.TimeoutNow("", target, &raft.TimeoutNowRequest{RPCHeader: leader}, new(raft.TimeoutNowResponse)))
	var answer raft.RequestPreVoteResponse
	must(patient.RequestPreVote("", target,
		&raft.RequestPreVoteRequest{RPCHeader: rival, Term: 3, LastLogIndex: 9, LastLogTerm: 1}, &answer))
	if _, kept := r.LeaderWithID(); !answer.Granted {
		t.Errorf("a %s with the leader %q refuses its pre-vote to a longer log", r.State(), kept)
	}
}
