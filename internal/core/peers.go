package core

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

// askAll calls ask for all nodes but local at the same time, and returns the answers and the failures.
func askAll[T any](local protocol.NodeID, nodes []protocol.NodeID, ask func(protocol.NodeID) (T, error)) (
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

// tell sends a request that every member answers, and returns the answer.
func tell(ctx context.Context, peers failover.Peers, id protocol.NodeID, r protocol.ForwardRequest) ([]byte, error) {
	reply, err := peers.Call(ctx, id, timed(ctx, r))
	answer, is := reply.(protocol.ForwardReply)
	if err == nil && (!is || answer.Status != protocol.ForwardOK) {
		err = fmt.Errorf("node %s refuses the request, or runs another version: %s", id, answer.Payload)
	}
	return answer.Payload, err
}

// timed returns r with the time that ctx has left.
func timed(ctx context.Context, r protocol.ForwardRequest) protocol.ForwardRequest {
	deadline, _ := ctx.Deadline()
	r.TimeoutUS = uint64(max(time.Until(deadline).Microseconds(), 0))
	return r
}

// ask is tell for a request without a payload, whose answer is JSON.
func ask[T any](ctx context.Context, peers failover.Peers, id protocol.NodeID, kind protocol.ForwardKind) (T, error) {
	var answer T
	payload, err := tell(ctx, peers, id, protocol.ForwardRequest{Kind: kind})
	if err == nil {
		err = json.Unmarshal(payload, &answer)
	}
	return answer, err
}

func askIdentity(ctx context.Context, peers failover.Peers, id protocol.NodeID) (introduction, error) {
	return ask[introduction](ctx, peers, id, protocol.ForwardIntroduce)
}

// silent returns the other nodes that do not answer a message.
func (e *env) silent(ctx context.Context, nodes []protocol.NodeID, m protocol.Message) []protocol.NodeID {
	ctx, cancel := context.WithTimeout(ctx, e.glance(nodes...))
	defer cancel()
	_, failures := askAll(e.cfg.Local, nodes, func(id protocol.NodeID) (any, error) {
		return e.cfg.Peers.Call(ctx, id, m)
	})
	return slices.Collect(maps.Keys(failures))
}

// positions returns where the databases of other nodes are. Those that do not answer in time are left out.
func (e *env) positions(ctx context.Context, timeout time.Duration, nodes ...protocol.NodeID) plan.Positions {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	all, _ := askAll(e.cfg.Local, nodes, func(id protocol.NodeID) (protocol.Position, error) {
		return e.position(ctx, id)
	})
	return all
}

// position returns where the database of another node is.
func (e *env) position(ctx context.Context, id protocol.NodeID) (protocol.Position, error) {
	reply, err := e.cfg.Peers.Call(ctx, id, e.driver.Heartbeat())
	ack, is := reply.(protocol.HeartbeatAck)
	if err == nil && !is {
		err = errors.ErrUnsupported
	}
	return protocol.Position{Timeline: ack.Epoch, LSN: ack.WALLSN}, err
}
