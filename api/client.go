package api

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// maxAnswerLen limits the answers that a client reads, in bytes.
	maxAnswerLen = 64 << 20
	// maxErrorLen limits the errors that a client reads, in bytes.
	maxErrorLen = 64 << 10
	// dialTimeout limits the time to connect to a node.
	dialTimeout = 3 * time.Second
	// answerGrace is how much longer than the node's own deadline a client waits at most.
	answerGrace = 2 * time.Second
	// idleTimeout is how long an unused connection stays open. It is shorter than
	// the server's, so that the client does not use one that is being closed.
	idleTimeout = 30 * time.Second
	// maxIdleConns limits the unused connections to a node. Each concurrent call needs one, and a
	// connection that is closed after each call costs more than the call.
	maxIdleConns = 64
	// silentPause is how long a node that did not answer is asked only after the others.
	silentPause = time.Minute
)

// Config configures a Client. Only Addresses is required.
type Config struct {
	// Addresses are the APIs of one node or more, as URLs or as HOST:PORT. Without
	// a scheme, loopback addresses mean http and all others https.
	Addresses []string
	// Token is sent with every request. NewClient rejects a token that would cross
	// the network without TLS.
	Token protocol.Secret
	// TLS defines which certificates to trust; nil means those that the system trusts.
	TLS *tls.Config
	// Timeout is how long a node may work on a request, at most MaxTimeout; 0
	// means DefaultTimeout. An earlier deadline of the context takes precedence.
	Timeout time.Duration
	// DryRun makes the nodes check each change and answer as usual, but not make it. Nodes before 0.1.5 change nothing
	// either, and the error then matches ErrNoDryRun.
	DryRun bool
}

// Client calls the HTTP API of a cluster. It is safe for concurrent use.
//
// A request goes to the node that answered last. If that node cannot answer, the
// client tries the leader that it names, then the other addresses, each once. A
// write is tried again only if it certainly had no effect so far. If that is not
// certain, the error is ErrOutcomeUnknown. Every node takes writes, but the leader
// takes twice as many: with the addresses of all nodes, a client soon asks that one.
type Client struct {
	nodes   []*url.URL
	token   protocol.Secret
	timeout time.Duration
	dryRun  bool
	http    *http.Client

	writes    queue[Result]
	reads     queue[KeyValue]
	watches   watches
	silence   time.Duration // see streamSilence
	reconnect time.Duration // see reconnectPause

	mu     sync.Mutex
	last   *url.URL    // of the node to ask first; nil: none has answered yet
	silent []time.Time // when each of nodes last did not answer
}

// NewClient returns a client. It does not connect to anything yet.
func NewClient(cfg Config) (*Client, error) {
	if len(cfg.Addresses) == 0 {
		return nil, errors.New("API client: no address: give the address of at least one node")
	}
	if cfg.Timeout < 0 || cfg.Timeout > MaxTimeout {
		return nil, fmt.Errorf("API client: timeout %v: want at most %v", cfg.Timeout, MaxTimeout)
	}
	c := &Client{
		token:     cfg.Token,
		timeout:   cmp.Or(cfg.Timeout, DefaultTimeout),
		dryRun:    cfg.DryRun,
		silence:   streamSilence,
		reconnect: reconnectPause,
	}
	for _, address := range cfg.Addresses {
		u, err := ParseAddress(address)
		if err != nil {
			return nil, fmt.Errorf("API client: %w", err)
		}
		if !c.mayAsk(u) {
			return nil, fmt.Errorf("API client: the token would be sent unencrypted to %s: use https://", u)
		}
		c.nodes = append(c.nodes, u)
	}
	c.silent = make([]time.Time, len(c.nodes))
	c.http = &http.Client{
		Transport: &http.Transport{
			Proxy:               nil, // nodes are in the same network, and a proxy would see the token
			DialContext:         (&net.Dialer{Timeout: dialTimeout}).DialContext,
			TLSClientConfig:     cfg.TLS,
			TLSHandshakeTimeout: c.timeout, // longer than dialTimeout, because a handshake takes CPU time on both sides
			IdleConnTimeout:     idleTimeout,
			MaxIdleConnsPerHost: maxIdleConns,
		},
		// Nodes do not redirect, and the token must not go anywhere else.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	c.share()
	return c, nil
}

// Close closes idle connections. The client can still be used.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// ParseAddress returns the URL of an API that is given as a URL or as HOST:PORT.
// An address to listen on, such as 0.0.0.0:7700, means this machine.
func ParseAddress(address string) (*url.URL, error) {
	text := address
	if !strings.Contains(text, "://") {
		text = "https://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || u.RawQuery != "" ||
		u.Fragment != "" {
		return nil, fmt.Errorf("%q is not the address of an API: want http://HOST:PORT, https://HOST:PORT or HOST:PORT",
			address)
	}
	if text != address && Loopback(u.Hostname()) {
		u.Scheme = "http"
	}
	if ip, err := netip.ParseAddr(u.Hostname()); u.Hostname() == "" || err == nil && ip.IsUnspecified() {
		host := "127.0.0.1"
		if ip.Is6() {
			host = "::1"
		}
		u.Host = net.JoinHostPort(host, u.Port())
	}
	u.Path = strings.TrimRight(u.Path, "/")
	return u, nil
}

// Loopback reports whether a host name can only mean this machine.
func Loopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.Unmap().IsLoopback()
}

// mayAsk reports whether the token, if there is one, may be sent to a node.
func (c *Client) mayAsk(u *url.URL) bool {
	return c.token.Len() == 0 || u.Scheme == "https" || Loopback(u.Hostname())
}

// request is a request before a node is chosen for it.
type request struct {
	method string
	path   string // escaped
	query  url.Values
	body   []byte
	stream io.Reader // in place of body
	probe  bool      // status 503 is an answer too
}

// write reports whether the request may change something.
func (r request) write() bool { return r.method != http.MethodGet }

// do sends a request to one node after the other until one of them answers, and
// decodes the answer into target.
func (c *Client) do(ctx context.Context, r request, target any) error {
	ctx, cancel := context.WithTimeout(ctx, c.patience())
	defer cancel()
	queue := c.order()
	tried := make(map[string]bool)
	var failures []error
	for len(queue) > 0 {
		node := queue[0]
		tried[node.String()] = true
		queue = slices.DeleteFunc(queue, func(u *url.URL) bool { return tried[u.String()] })
		forwarded, err := c.ask(ctx, node, r, len(queue) > 0, target)
		if err == nil {
			c.answered(node, forwarded)
			return nil
		}
		if errors.As(err, new(*NoAnswerError)) && !errors.Is(err, context.Canceled) {
			c.noAnswer(node, !errors.Is(err, context.DeadlineExceeded)) // the caller may have had little time
		}
		failures = append(failures, err)
		if ctx.Err() != nil || !retriable(r, err) {
			break
		}
		var answer *Error
		if errors.As(err, &answer) && answer.Leader != protocol.NoNode {
			if leader := c.locate(ctx, node, answer.Leader); leader != nil && !tried[leader.String()] {
				queue = append([]*url.URL{leader}, queue...)
			}
		}
	}
	return summary(failures)
}

// order returns the addresses in the order in which to try them.
func (c *Client) order() []*url.URL {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last == nil {
		return slices.Clone(c.nodes)
	}
	return append([]*url.URL{c.last}, c.nodes...)
}

// answered notes which node has answered. If it has forwarded the request, the next request goes to
// another, which may be the leader.
func (c *Client) answered(node *url.URL, forwarded bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case !forwarded:
		c.last = node
	case c.last == nil || c.last == node: // otherwise another answer has changed it already
		c.last = c.after(node)
	}
}

// noAnswer notes that a node did not answer. The next request goes to another, because the outcome of a
// write that is not answered stays unknown. If the node is down, that stays so for silentPause.
func (c *Client) noAnswer(node *url.URL, down bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := slices.Index(c.nodes, node); i >= 0 && down {
		c.silent[i] = time.Now()
	}
	if c.last == nil || c.last == node {
		c.last = c.after(node)
	}
}

// after returns the next address that is not silent, node if there is no other.
func (c *Client) after(node *url.URL) *url.URL {
	at := slices.Index(c.nodes, node)
	for i := range c.nodes {
		if next := (at + 1 + i) % len(c.nodes); time.Since(c.silent[next]) > silentPause {
			return c.nodes[next]
		}
	}
	return node
}

// retriable reports whether the request may be sent to another node after err: that node
// may be able to answer, and the request had no effect so far.
func retriable(r request, err error) bool {
	if r.write() && errors.Is(err, ErrOutcomeUnknown) {
		return false
	}
	var answer *Error
	if errors.As(err, &answer) && !errors.Is(err, ErrNoDryRun) {
		return answer.Code.elsewhere() && (!r.write() || answer.Code.NothingDone())
	}
	return true
}

// summary combines the errors of all nodes into one. The last error that a node returned
// takes precedence over nodes that did not answer.
func summary(failures []error) error {
	last := failures[len(failures)-1]
	if len(failures) == 1 || errors.Is(last, ErrOutcomeUnknown) {
		return last
	}
	for _, err := range slices.Backward(failures) {
		if errors.As(err, new(*Error)) {
			return err
		}
	}
	return unreachableError(failures)
}

// unreachableError lists the reasons why none of several nodes answered, in one line.
type unreachableError []error

func (e unreachableError) Error() string {
	var parts []string
	for _, err := range e {
		parts = append(parts, err.Error())
	}
	return strings.Join(parts, "; ")
}

func (e unreachableError) Unwrap() []error { return e }

// locate asks node for the address of another. It returns nil if there is none
// that may be asked.
func (c *Client) locate(ctx context.Context, node *url.URL, id protocol.NodeID) *url.URL {
	var all Nodes
	if _, err := c.ask(ctx, node, request{method: http.MethodGet, path: "/v1/nodes"}, false, &all); err != nil {
		return nil
	}
	for _, n := range all.Nodes {
		if n.NodeID == id && n.APIAddress != "" {
			if u, err := ParseAddress(n.APIAddress); err == nil && c.mayAsk(u) {
				return u
			}
		}
	}
	return nil
}

// ask sends a request to one node, and reports whether that has forwarded it to the
// leader. If there are others to ask after it, half of the time is left for them.
func (c *Client) ask(ctx context.Context, node *url.URL, r request, others bool, target any) (forwarded bool,
	err error) {
	deadline, _ := ctx.Deadline() // set by do
	left := time.Until(deadline)
	if others {
		left /= 2
	}
	if !r.write() { // the outcome of a write is worth waiting for
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, left)
		defer cancel()
	}
	// The node gives up early enough for its answer to arrive in time.
	work := max(min(c.timeout, left-min(answerGrace, left/8)), time.Millisecond)
	query := url.Values{"timeout": {work.Round(time.Millisecond).String()}}
	for name, values := range r.query {
		query[name] = values
	}
	r.query = query
	resp, err := c.send(ctx, node, r, nil)
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswerLen))
	if err != nil {
		return false, &NoAnswerError{URL: node.String(), Err: err, Unknown: r.write()}
	}
	if err := json.Unmarshal(raw, target); err != nil {
		return false, &NoAnswerError{URL: node.String(), Err: fmt.Errorf("%w (%w)", ErrNotANode, err), Unknown: r.write()}
	}
	return resp.Header.Get(ForwardedHeader) != "", nil
}

// send sends a request and returns the answer, its body still open, if its
// status is a success. Otherwise the error is an *Error or a *NoAnswerError.
func (c *Client) send(ctx context.Context, node *url.URL, r request, header http.Header) (*http.Response, error) {
	connected := false
	ctx = httptrace.WithClientTrace(ctx,
		&httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected = true }})
	// The path is not parsed: "a%2F%2Fb" must not become another key.
	address := node.String() + r.path + "?" + r.query.Encode()
	if c.dryRun && r.write() && r.path != "/v1/watch" {
		address += "&dry_run=true" // every release rejects a parameter that it does not know
	}
	if r.stream == nil {
		r.stream = bytes.NewReader(r.body)
	}
	req, err := http.NewRequestWithContext(ctx, r.method, address, r.stream)
	if err != nil {
		return nil, err
	}
	for name, values := range header {
		req.Header[name] = values
	}
	if c.token.Len() > 0 {
		req.Header.Set("Authorization", "Bearer "+string(c.token.Bytes()))
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, &NoAnswerError{URL: node.String(), Err: cause(ctx, err), Unknown: r.write() && connected}
	}
	if resp.StatusCode/100 == 2 {
		return resp, nil
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(resp.Body, maxErrorLen))
	answer := &Error{Status: resp.StatusCode}
	switch {
	case err == nil && json.Unmarshal(raw, answer) == nil && answer.Message != "" && answer.Code != "":
		return nil, answer
	case err == nil && r.probe && resp.StatusCode == http.StatusServiceUnavailable:
		resp.Body = io.NopCloser(bytes.NewReader(raw))
		return resp, nil
	case resp.StatusCode == http.StatusBadRequest && bytes.Contains(raw, []byte("HTTPS server")): // net/http's words
		return nil, &NoAnswerError{URL: node.String(), Err: ErrNeedsTLS}
	}
	// A gateway between client and node may have passed a write on before it failed.
	return nil, &NoAnswerError{
		URL: node.String(), Err: fmt.Errorf("%w (HTTP status %d)", ErrNotANode, resp.StatusCode),
		Unknown: r.write() && resp.StatusCode >= 500,
	}
}

// cause returns why there is no answer, without the method and the URL that
// net/http adds.
func cause(ctx context.Context, err error) error {
	if why := context.Cause(ctx); why != nil {
		return why
	}
	var wrapped *url.Error
	if errors.As(err, &wrapped) {
		err = wrapped.Err
	}
	if errors.Is(err, http.ErrSchemeMismatch) || errors.As(err, new(tls.RecordHeaderError)) {
		return fmt.Errorf("%w (%w)", ErrNoTLS, err)
	}
	return err
}
