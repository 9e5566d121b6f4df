package api

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
)

// Restored is the result of Client.RestoreSnapshot.
type Restored struct {
	Changed int `json:"changed"` // commands that were committed
}

// SaveSnapshot writes the whole replicated state to w, as a text file that ends with a checksum.
// It leaves a node that is silent for longer than Config.Timeout, and asks the next one if nothing was
// written yet. Of the options, only Stale has a meaning.
func (c *Client) SaveSnapshot(ctx context.Context, w io.Writer, options ...ReadOption) error {
	if err := c.Reach(ctx); err != nil {
		return err
	}
	r := request{method: http.MethodGet, path: "/v1/snapshot", query: readQuery(options)}
	r.query.Set("timeout", c.timeout.String())
	var failures []error
	nodes := c.order()
	for i, node := range nodes {
		if i > 0 && node == nodes[0] {
			continue
		}
		begun, err := c.download(ctx, node, r, w)
		if begun {
			return err
		}
		if failures = append(failures, err); ctx.Err() != nil || !retriable(r, err) {
			break
		}
		// The first node has waited for a leader already.
		r.query.Set("timeout", min(c.timeout, minGrace).String())
	}
	return summary(failures)
}

// download copies the answer of one node to w.
func (c *Client) download(ctx context.Context, node *url.URL, r request, w io.Writer) (begun bool, err error) {
	ctx, dog, stop := c.watchdog(ctx)
	defer stop()
	resp, err := c.send(ctx, node, r, nil)
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	if _, err := io.Copy(w, dog.receiving(resp.Body)); err != nil {
		return true, fmt.Errorf("receive the snapshot from %s: %w", node, cause(ctx, err))
	}
	return true, nil
}

// RestoreSnapshot gives the replicated state the contents of a snapshot. The nodes of the cluster
// and its own keys stay as they are. It has no time limit but ctx, and may be repeated after an
// error.
func (c *Client) RestoreSnapshot(ctx context.Context, snapshot []byte) (a Restored, err error) {
	resp, err := c.transfer(ctx,
		request{method: http.MethodPut, path: "/v1/snapshot", query: url.Values{}, body: snapshot})
	if err != nil {
		return a, err
	}
	defer resp.Body.Close()
	return a, json.NewDecoder(resp.Body).Decode(&a)
}

// transfer sends a request to one node after the other until one of them answers.
func (c *Client) transfer(ctx context.Context, r request) (*http.Response, error) {
	var failures []error
	for _, node := range c.order() {
		resp, err := c.send(ctx, node, r, nil)
		if err == nil {
			c.answered(node, false)
			return resp, nil
		}
		if failures = append(failures, err); ctx.Err() != nil || !retriable(r, err) {
			break
		}
	}
	return nil, summary(failures)
}
