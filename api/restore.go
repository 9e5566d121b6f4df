package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"

	"github.com/aiondb/aiondb-ha/protocol"
)

// ProgressType, in the header Accept of a restore, asks for a RestoreProgress in each line of the answer.
const ProgressType = "application/x-ndjson"

// RestoreProgress is the state of a restore. The first one comes before anything has changed.
type RestoreProgress struct {
	Restored
	Notes   []string `json:"notes,omitempty"`   // how the result differs from the snapshot
	Running bool     `json:"running,omitempty"` // more lines follow
	Failure *Error   `json:"failure,omitempty"` // why it has ended early
}

// RestoreOptions are the options of Client.RestoreFrom.
type RestoreOptions struct {
	// MoveShards gives the shards that the snapshot has on one node to another.
	MoveShards map[protocol.NodeID]protocol.NodeID
	// Partial accepts a restore that cannot be complete. Without it, the error has CodeRefused.
	Partial bool
	// Progress is called before the first change, and after every step. May be nil.
	Progress func(RestoreProgress)
}

// ParseShardMoves reads RestoreOptions.MoveShards in the form "4=1,5=2".
func ParseShardMoves(text string) (map[protocol.NodeID]protocol.NodeID, error) {
	moves := map[protocol.NodeID]protocol.NodeID{}
	for move := range strings.SplitSeq(text, ",") {
		before, after, _ := strings.Cut(strings.TrimSpace(move), "=")
		from, fromErr := protocol.ParseNodeID(before)
		to, toErr := protocol.ParseNodeID(after)
		if _, twice := moves[from]; fromErr != nil || toErr != nil || twice {
			return nil, fmt.Errorf("%.40q: want OLD=NEW with two node IDs, such as 4=1, and each OLD once", move)
		}
		moves[from] = to
	}
	return moves, nil
}

func (o RestoreOptions) query() url.Values {
	q := url.Values{}
	if o.Partial {
		q.Set("partial", "true")
	}
	var moves []string
	for from, to := range o.MoveShards {
		moves = append(moves, from.String()+"="+to.String())
	}
	if len(moves) > 0 {
		q.Set("move_shards", strings.Join(moves, ","))
	}
	return q
}

// RestoreFrom is RestoreSnapshot for a stream. It takes as long as it makes progress, and fails after
// Config.Timeout without any. It may be repeated after an error.
func (c *Client) RestoreFrom(ctx context.Context, snapshot io.Reader, o RestoreOptions) (RestoreProgress, error) {
	if err := c.Reach(ctx); err != nil {
		return RestoreProgress{}, err
	}
	node := c.order()[0]
	ctx, dog, stop := c.watchdog(ctx)
	defer stop()
	var unreadable atomic.Pointer[error]
	source := readerFunc(func(p []byte) (int, error) {
		n, err := snapshot.Read(p)
		if err != nil && !errors.Is(err, io.EOF) {
			unreadable.Store(&err)
		}
		return n, err
	})
	r := request{method: http.MethodPut, path: "/v1/snapshot", query: o.query(), stream: dog.sending(source)}
	r.query.Set("timeout", c.timeout.String())
	resp, err := c.send(ctx, node, r, http.Header{"Accept": {ProgressType}})
	if err != nil {
		if why := unreadable.Load(); why != nil { // a node begins only when it has the whole snapshot
			err = fmt.Errorf("read the snapshot: %w: nothing was changed", *why)
		}
		return RestoreProgress{}, err
	}
	defer resp.Body.Close()
	for lines := json.NewDecoder(dog.receiving(io.LimitReader(resp.Body, maxAnswerLen))); ; {
		var p RestoreProgress
		switch err := lines.Decode(&p); {
		case err != nil:
			return p, &NoAnswerError{URL: node.String(), Err: cause(ctx, err), Unknown: true}
		case p.Failure != nil:
			return p, p.Failure
		case !p.Running:
			return p, nil
		case o.Progress != nil:
			o.Progress(p)
		}
	}
}
