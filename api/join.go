package api

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

const (
	// maxActive is the number of requests that a queue has under way at a time. Further calls wait
	// for one of them to end, and then share a request.
	maxActive = 2
	// maxSharedValue limits the value of a write that may share a request, in bytes. Longer ones gain
	// nothing. In JSON a byte may take six.
	maxSharedValue = 8 << 10
	// maxSharedKeys limits the keys that share a request, in bytes. Escaped they must fit into the
	// header of the request.
	maxSharedKeys = 4 << 10
)

// queue joins the calls that many goroutines make at the same time, because a request costs a node
// several times as much as a read or a write.
type queue[T any] struct {
	send     func([]*call[T]) // makes one request, and sets the outcome of each call
	size     int              // largest sum of the lengths of their texts; each is shorter
	patience time.Duration
	unknown  func(cause error, sent bool) error // the error for a caller that gives up

	mu      sync.Mutex
	active  int // requests under way
	waiting []*call[T]
}

// call is a read or a write that shares a request.
type call[T any] struct {
	text string // what it adds to the request
	done chan struct{}

	answer T
	err    error
	again  bool // it had no effect, and must be repeated by itself
}

// do makes a call, alone or in a request with others.
func (q *queue[T]) do(ctx context.Context, text func() string, alone func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, q.patience)
	defer cancel()
	if q.begin(nil) {
		defer q.end()
		return alone(ctx)
	}
	c := &call[T]{text: text(), done: make(chan struct{})}
	if q.begin(c) {
		defer q.end()
		return alone(ctx)
	}
	select {
	case <-c.done:
		if c.again {
			return alone(ctx)
		}
		return c.answer, c.err
	case <-ctx.Done():
		var none T // the answer may be arriving
		return none, q.unknown(context.Cause(ctx), !q.leave(c))
	}
}

// begin reports whether a request for one call may be sent at once. Then end must be called after
// it. Otherwise c waits for others, unless it is nil.
func (q *queue[T]) begin(c *call[T]) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.active < maxActive {
		q.active++
		return true
	}
	if c != nil {
		q.waiting = append(q.waiting, c)
	}
	return false
}

// leave removes a call that still waits. It reports false if it is under way.
func (q *queue[T]) leave(c *call[T]) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.waiting, c)
	if i >= 0 {
		q.waiting = slices.Delete(q.waiting, i, i+1)
	}
	return i >= 0
}

// end is called when a request has ended. It sends the calls that wait, and then those that have
// come meanwhile.
func (q *queue[T]) end() {
	if together := q.next(); together != nil {
		go func() {
			for ; together != nil; together = q.next() {
				q.send(together)
				for _, c := range together {
					close(c.done)
				}
			}
		}()
	}
}

// next ends a request, and returns the calls for another that begins, if there are any.
func (q *queue[T]) next() []*call[T] {
	q.mu.Lock()
	defer q.mu.Unlock()
	n, size := 0, 0
	for n < min(len(q.waiting), MaxTogether) {
		if size += len(q.waiting[n].text); size > q.size {
			break
		}
		n++
	}
	if n == 0 || q.active > maxActive {
		q.active--
		return nil
	}
	together := slices.Clone(q.waiting[:n])
	q.waiting = slices.Delete(q.waiting, 0, n)
	return together
}

// share prepares the queues of the client.
func (c *Client) share() {
	patience := c.patience()
	gaveUp := func(cause error, unknown bool) error {
		return &NoAnswerError{URL: c.order()[0].String(), Err: cause, Unknown: unknown}
	}
	const frame = MaxTogether + 64 // commas, and what is around the writes
	c.writes = queue[Result]{send: c.writeTogether, size: MaxRequestLen - frame, patience: patience, unknown: gaveUp}
	c.reads = queue[KeyValue]{send: c.readTogether, size: maxSharedKeys, patience: patience,
		unknown: func(cause error, _ bool) error { return gaveUp(cause, false) }}
}

func (c *Client) writeKey(ctx context.Context, w Write, key string, value []byte) (Result, error) {
	alone := func(ctx context.Context) (a Result, err error) {
		r := request{method: http.MethodPut, path: "/v1/kv/" + escape(key), body: value}
		if w.Delete {
			r.method = http.MethodDelete
		}
		if w.IfRevision != nil {
			r.query = url.Values{"if_revision": {strconv.FormatUint(*w.IfRevision, 10)}}
		}
		err = c.do(ctx, r, &a)
		return a, err
	}
	if len(key) > MaxKeyLen || len(value) > maxSharedValue {
		return alone(ctx)
	}
	return c.writes.do(ctx, func() string { return encodeWrite(w, key, value) }, alone)
}

// encodeWrite returns the JSON of w with a key and a value.
func encodeWrite(w Write, key string, value []byte) string {
	if utf8.ValidString(key) {
		w.Key = key
	} else {
		w.KeyBase64 = []byte(key)
	}
	if utf8.Valid(value) {
		w.Value = string(value)
	} else {
		w.ValueBase64 = value
	}
	encoded, _ := json.Marshal(w) // the type has nothing that can fail
	return string(encoded)
}

// writeTogether sends writes in one request, which no single caller can cancel.
func (c *Client) writeTogether(together []*call[Result]) {
	texts := make([]string, len(together))
	for i, w := range together {
		texts[i] = w.text
	}
	var all WriteResults
	err := c.post(context.Background(), "/v1/kv", json.RawMessage(`{"writes":[`+strings.Join(texts, ",")+"]}"), &all)
	if err == nil && len(all.Results) != len(together) {
		err = &NoAnswerError{URL: c.order()[0].String(), Err: ErrNotANode, Unknown: true}
	}
	for i, w := range together {
		if w.err = err; err != nil {
			continue
		}
		w.answer = all.Results[i].Result
		if failure := all.Results[i].Failure; failure != nil {
			failure.Status = all.Results[i].Status
			w.err, w.again = failure, retriable(request{method: http.MethodPut}, failure)
		}
	}
}

func (c *Client) readKey(ctx context.Context, key string) (KeyValue, error) {
	return c.reads.do(ctx, func() string { return key }, func(ctx context.Context) (a KeyValue, err error) {
		err = c.get(ctx, "/v1/kv/"+escape(key), nil, &a)
		return a, err
	})
}

// readTogether reads keys in one request, which no single caller can cancel.
func (c *Client) readTogether(together []*call[KeyValue]) {
	keys := make([]string, len(together))
	for i, r := range together {
		keys[i] = r.text
	}
	var all Entries
	err := c.get(context.Background(), "/v1/kv", url.Values{"key": keys}, &all)
	found := make(map[string]Entry, len(all.Entries))
	for _, e := range all.Entries {
		found[string(e.Key)] = e
	}
	for _, r := range together {
		entry, there := found[r.text]
		switch r.err = err; {
		case err != nil:
		case there:
			r.answer = KeyValue{Entry: entry, Freshness: all.Freshness}
		case all.More: // the answer would have been too long
			r.again = true
		default:
			r.err = NoKey(r.text)
		}
	}
}
