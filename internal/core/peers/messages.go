package peers

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/protocol"
)

// AskEach calls ask for all nodes but local at the same time, and returns the answers and the failures.
func AskEach[T any](local protocol.NodeID, nodes []protocol.NodeID, ask func(protocol.NodeID) (T, error)) (
	map[protocol.NodeID]T, map[protocol.NodeID]error) {
	answers, failures := map[protocol.NodeID]T{}, map[protocol.NodeID]error{}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, id := range nodes {
		if id == local {
			continue
		}
		calls.Go(func() {
			answer, err := ask(id)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failures[id] = err
			} else {
				answers[id] = answer
			}
		})
	}
	calls.Wait()
	return answers, failures
}

// Tell sends a request that every member answers, and returns the answer.
func Tell(ctx context.Context, peers failover.Peers, id protocol.NodeID, r protocol.ForwardRequest) ([]byte, error) {
	reply, err := peers.Call(ctx, id, Timed(ctx, r))
	answer, is := reply.(protocol.ForwardReply)
	if err == nil && (!is || answer.Status != protocol.ForwardOK) {
		err = fmt.Errorf("node %s refuses the request, or runs another version: %s", id, answer.Payload)
	}
	return answer.Payload, err
}

// Timed returns r with the time that ctx has left.
func Timed(ctx context.Context, r protocol.ForwardRequest) protocol.ForwardRequest {
	deadline, _ := ctx.Deadline()
	r.TimeoutUS = uint64(max(time.Until(deadline).Microseconds(), 0))
	return r
}

// Ask is Tell for a request without a payload, whose answer is JSON.
func Ask[T any](ctx context.Context, peers failover.Peers, id protocol.NodeID, kind protocol.ForwardKind) (T, error) {
	var answer T
	payload, err := Tell(ctx, peers, id, protocol.ForwardRequest{Kind: kind})
	if err == nil {
		err = json.Unmarshal(payload, &answer)
	}
	return answer, err
}

// AskIntroduction asks a node for its introduction, and records nothing.
func AskIntroduction(ctx context.Context, peers failover.Peers, id protocol.NodeID) (Introduction, error) {
	return Ask[Introduction](ctx, peers, id, protocol.ForwardIntroduce)
}
