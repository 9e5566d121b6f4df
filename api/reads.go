package api

import (
	"context"
	"iter"
	"net/url"
	"strconv"

	"github.com/aiondb/aiondb-ha/protocol"
)

// ReadState says whether the database of one node should get reads, and how current they are. It is the answer of
// GET /v1/reads, and an event of GET /v1/reads/watch.
type ReadState struct {
	// Node is the sender, and Address is that of its database, for clients.
	Node    protocol.NodeID `json:"node"`
	Address string          `json:"address"`
	// Primary reports that the database is primary, or is being promoted.
	Primary bool `json:"primary"`
	// Epoch is that of the primary that the database is or follows. It is 0 if there is none.
	Epoch protocol.Epoch `json:"epoch"`
	// Visible was read after the request had arrived. On a replica, queries see every commit up to there. On a primary,
	// every commit that it has flushed is at or before it. It is zero if the database has not answered.
	Visible protocol.Position `json:"visible"`
	// Delayed reports that this replica replays late on purpose.
	Delayed bool `json:"delayed,omitempty"`
	// Fault is why the database should get no reads.
	Fault string `json:"fault,omitempty"`
	// Leaving reports that the database is about to be stopped on purpose.
	Leaving bool `json:"leaving,omitempty"`
	// Awaited reports that this stop waits for the end of the stream. It is false on a stream that was opened after the
	// announcement, or without parks.
	Awaited bool `json:"awaited,omitempty"`
}

// Reads returns the state of one node. A replica that has not replayed until a position waits for that, but only for a
// fraction of a second: compare ReadState.Visible, and ask again.
//
// A replica has all commits that were acknowledged before a call once it has reached the Visible of the primary.
func (c *Client) Reads(ctx context.Context, until protocol.Position) (s ReadState, err error) {
	err = c.get(ctx, "/v1/reads", url.Values{"timeline": {strconv.FormatUint(uint64(until.Timeline), 10)},
		"lsn": {strconv.FormatUint(uint64(until.LSN), 10)}}, &s)
	return s, err
}

// WatchReads returns the state of one node: at once, at least twice in a second, and when Leaving changes.
//
// With parks, the caller is a proxy. A replica that is leaving waits for it, at most for its drain timeout. The proxy
// takes its sessions away when a state is Awaited. Then it ends the loop or ctx, and opens a new stream.
//
// Errors are those of WatchPrimary.
func (c *Client) WatchReads(ctx context.Context, parks bool) iter.Seq2[ReadState, error] {
	return watchStates[ReadState](ctx, c, "/v1/reads/watch", parks)
}
