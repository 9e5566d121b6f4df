package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	// nextNode is how long Reach waits for one node before it also asks the next.
	nextNode = 250 * time.Millisecond
	// readyGrace is how long Reach waits for a node that is ready, once another one has answered.
	readyGrace = time.Second
	// minGrace is the least time that an answer may take after the node's own deadline.
	minGrace = 500 * time.Millisecond
)

// patience returns how long the client waits for the answer of a node.
func (c *Client) patience() time.Duration {
	return c.timeout + min(max(c.timeout/2, minGrace), answerGrace)
}

// Reach makes the next request go to the first address whose node is ready now. If none is, it chooses the first whose
// node answers, and fails if there is none. A new, removed or cut off node answers, but does not know the cluster.
//
// Call it before a single write: one that is sent to a node that hangs cannot be repeated elsewhere. With only
// one address it does nothing.
func (c *Client) Reach(ctx context.Context) error {
	if len(c.nodes) == 1 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	failures := make([]error, len(c.nodes))
	answers := make([]Probe, len(c.nodes))
	answered := make([]bool, len(c.nodes))
	var probes sync.WaitGroup
	for i, node := range c.nodes {
		ended := make(chan struct{})
		probes.Go(func() {
			defer close(ended)
			probe := request{method: http.MethodGet, path: "/" + ProbeReady, probe: true}
			_, failures[i] = c.ask(ctx, node, probe, false, &answers[i])
			switch answered[i] = !errors.As(failures[i], new(*NoAnswerError)); {
			case answers[i].OK:
				cancel()
			case answered[i]:
				time.AfterFunc(readyGrace, cancel)
			}
		})
		select {
		case <-ended:
		case <-ctx.Done():
		case <-time.After(min(nextNode, c.timeout/time.Duration(len(c.nodes)))):
		}
	}
	probes.Wait()
	found := slices.IndexFunc(answers, func(p Probe) bool { return p.OK })
	if found < 0 {
		found = slices.Index(answered, true)
	}
	if found < 0 {
		return summary(failures)
	}
	c.answered(c.nodes[found], false)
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
