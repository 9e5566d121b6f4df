package overview

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// FreshFor is how long the peers' answers are reused, however many people watch.
const FreshFor = 2 * pace.Poll

// request asks for a record. It is the request for failovers with a time limit that no deadline
// gives. Versions without records answer with their failovers; a new kind of request would be
// a malformed message to them.
var request = protocol.ForwardRequest{Kind: protocol.ForwardFailovers, TimeoutUS: math.MaxUint64}

// Answer returns the reply to a peer's request for the record, and false for any other message.
func (r *Recorder) Answer(m protocol.Message) (protocol.Message, bool) {
	asked, is := m.(protocol.ForwardRequest)
	if !is || asked.Kind != request.Kind || asked.TimeoutUS != request.TimeoutUS {
		return nil, false
	}
	r.observe()
	r.Failovers()
	warnings := findings.Firsthand(r.cfg.Status())
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.Findings, r.history.Warnings = warnings, findings.Texts(warnings)
	payload, err := json.Marshal(r.history.record)
	return protocol.ForwardReply{Status: protocol.ForwardOK, Payload: payload}, err == nil
}

// exchange merges the records of all peers that are alive. Concurrent callers share one exchange.
func (r *Recorder) exchange(ctx context.Context) {
	r.mu.Lock()
	running, lead := r.running, r.running == nil && time.Since(r.exchanged) >= FreshFor
	if lead {
		r.running = make(chan struct{})
	}
	r.mu.Unlock()
	if running != nil {
		<-running
	}
	if !lead {
		return
	}
	warnings := map[protocol.NodeID][]findings.Finding{}
	var calls sync.WaitGroup
	for _, n := range r.observe() {
		if n.NodeID == r.cfg.Local || !n.Alive {
			continue
		}
		calls.Go(func() {
			if answer, err := r.ask(ctx, n.NodeID); err == nil {
				r.mu.Lock()
				defer r.mu.Unlock()
				r.history.merge(n.NodeID, answer)
				warnings[n.NodeID] = findings.Received(answer.Findings, n.NodeID, answer.Warnings...)
			}
		})
	}
	calls.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	close(r.running)
	r.running, r.exchanged, r.warnings = nil, time.Now(), warnings
}

func (r *Recorder) ask(ctx context.Context, peer protocol.NodeID) (answer record, err error) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Trips.To(peer).Answer())
	defer cancel()
	m, err := r.cfg.Peers.Call(ctx, peer, request)
	reply, is := m.(protocol.ForwardReply)
	switch {
	case err != nil:
	case !is || reply.Status != protocol.ForwardOK:
		err = fmt.Errorf("node %s refuses the request", peer)
	case bytes.HasPrefix(reply.Payload, []byte("{")):
		err = json.Unmarshal(reply.Payload, &answer)
	default:
		answer.Findings = findings.Each(findings.FindingsOmitted, protocol.NoNode,
			"an older version runs there, and only its own status has its warnings")
		err = json.Unmarshal(reply.Payload, &answer.Failovers)
	}
	return answer, err
}
