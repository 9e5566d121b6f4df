package api

import (
	"context"
	"errors"
	"iter"
	"net/url"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Phase says whether a primary accepts sessions.
type Phase string

// The phases of a primary.
const (
	// PhaseServing means that the primary accepts sessions. It also follows a handover that has failed, in the same
	// epoch. The sessions of before may have ended then.
	PhaseServing Phase = "serving"
	// PhaseDraining means that the primary will end its sessions on purpose. Only the primary itself reports it.
	PhaseDraining Phase = "draining"
	// PhaseNone means that the sender knows of no primary that accepts sessions.
	PhaseNone Phase = "none"
)

// PrimaryState is what one node knows about the primary. It is an event of GET /v1/primary/watch.
//
// Of the states of several nodes, the one with the highest Epoch counts. Within an epoch, the primary's own state
// counts while its stream is open. PhaseNone from another node may only mean that this node is cut off.
type PrimaryState struct {
	// Node is the sender.
	Node protocol.NodeID `json:"node"`
	// Epoch, Primary and Address describe the last primary that the cluster has committed, as far as the sender knows.
	// They do so in PhaseNone too, and are zero before the first primary. Address is that of the database, for clients.
	Epoch   protocol.Epoch  `json:"epoch"`
	Primary protocol.NodeID `json:"primary"`
	Address string          `json:"address"`
	// Engine is the sender's engine, such as "postgres". It is empty for a witness and for an embedded node.
	Engine string `json:"engine"`
	Phase  Phase  `json:"phase"`
	// LeftMS is the time in PhaseDraining until sessions end at the latest, in milliseconds.
	LeftMS int64 `json:"left_ms,omitempty"`
	// Awaited reports in PhaseDraining that the primary waits for the end of this stream. It is false on a stream
	// that was opened after the announcement, or without parks.
	Awaited bool `json:"awaited,omitempty"`
}

// WatchPrimary returns what one node knows about the primary: at once, and then at every change. The node is the first
// that can be reached, so use a client for each node to follow a cluster.
//
// With parks, the caller is a proxy. A primary that drains waits for it, at most for LeftMS. The proxy parks its
// sessions when a state is Awaited. Then it ends the loop or ctx, which closes the stream, and opens a new one.
//
// WatchPrimary does not reconnect. Unless ctx or the loop ends first, the last value is an error. That error is
// ErrStreamEnded if the node had accepted the request.
func (c *Client) WatchPrimary(ctx context.Context, parks bool) iter.Seq2[PrimaryState, error] {
	return watchStates[PrimaryState](ctx, c, "/v1/primary/watch", parks)
}

// watchStates reads a stream of states from one node.
func watchStates[State any](ctx context.Context, c *Client, path string, parks bool) iter.Seq2[State, error] {
	return func(yield func(State, error) bool) {
		s := &stream{client: c, path: path, query: url.Values{}}
		if parks {
			s.query.Set("parks", "true")
		}
		if _, err := s.read(ctx, c.order(), decoder(yield)); !errors.Is(err, errStopped) && ctx.Err() == nil {
			yield(*new(State), err)
		}
	}
}
