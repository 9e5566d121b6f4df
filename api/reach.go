package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync"
	"time"
)

const (
	// nextNode is how long Reach waits for one node before it also asks the next.
	nextNode = 250 * time.Millisecond
	// minGrace is the least time that an answer may take after the node's own deadline.
	minGrace = 500 * time.Millisecond
)

// patience returns how long the client waits for the answer of a node.
func (c *Client) patience() time.Duration {
	return c.timeout + min(max(c.timeout/2, minGrace), answerGrace)
}

// Reach makes the next request go to the first address whose node answers now, and fails if there is none.
// Call it before a single write: one that is sent to a node that hangs cannot be repeated elsewhere. With only
// one address it does nothing.
func (c *Client) Reach(ctx context.Context) error {
	if len(c.nodes) == 1 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	failures := make([]error, len(c.nodes))
	var first sync.Once
	var found *url.URL
	var probes sync.WaitGroup
	for i, node := range c.nodes {
		failed := make(chan struct{})
		probes.Go(func() {
			probe := request{method: http.MethodGet, path: "/" + ProbeHealth, probe: true}
			if _, failures[i] = c.ask(ctx, node, probe, false, new(Probe)); errors.As(failures[i], new(*NoAnswerError)) {
				close(failed)
				return
			}
			first.Do(func() { found = node })
			cancel()
		})
		select {
		case <-failed:
		case <-ctx.Done():
		case <-time.After(min(nextNode, c.timeout/time.Duration(len(c.nodes)))):
		}
	}
	if probes.Wait(); found == nil {
		return summary(failures)
	}
	c.answered(found, false)
	return nil
}

// watchdog ends a transfer of any length when the node has been silent for too long.
type watchdog struct {
	timer *time.Timer
	limit time.Duration
}

func (c *Client) watchdog(ctx context.Context) (_ context.Context, _ watchdog, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	limit := c.patience()
	timer := time.AfterFunc(limit, func() { cancel(fmt.Errorf("it was silent for %v", limit)) })
	return ctx, watchdog{timer, limit}, func() { timer.Stop(); cancel(nil) }
}

// readerFunc is a function that implements io.Reader.
type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// receiving counts the time within reads of an answer, so that a slow consumer is no silence.
func (w watchdog) receiving(answer io.Reader) io.Reader {
	return readerFunc(func(p []byte) (int, error) {
		w.timer.Reset(w.limit)
		defer w.timer.Stop()
		return answer.Read(p)
	})
}

// sending counts the time between reads of a request's body, so that a slow source is no silence.
func (w watchdog) sending(body io.Reader) io.Reader {
	return readerFunc(func(p []byte) (int, error) {
		w.timer.Stop()
		defer w.timer.Reset(w.limit)
		return body.Read(p)
	})
}
