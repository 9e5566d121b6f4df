package localcluster

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/internal/clock"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	defaultWriters = 4
	maxWriters     = 64
	defaultPace    = 3 * time.Millisecond
	defaultTimeout = 300 * time.Millisecond

	// dialTimeout limits a connection attempt.
	dialTimeout = 250 * time.Millisecond
	// maxLate limits the answers that are waited for in the background.
	maxLate = 64
	// maxOps limits the record. A load whose record is full ends.
	maxOps = 4 << 20
)

// LoadConfig configures a Load. Only Nodes is required.
type LoadConfig struct {
	// Nodes are the nodes to send requests to.
	Nodes []Node
	// Writers is the number of clients that write new keys to the database, 1 to
	// 64; 0 means 4.
	Writers int
	// Pace is how long a writer pauses between two writes; 0 means 3 ms.
	Pace time.Duration
	// Timeout is how long a writer waits for an answer before it tries the next
	// write; 0 means 300 ms.
	Timeout time.Duration
	// Keys is the number of keys that each writer writes before it begins again with the
	// first, so that the data does not grow; 0 means that every write uses a new key.
	Keys int
	// SharedKeys adds clients that read and write a few keys together, for
	// CheckLinearizable.
	SharedKeys bool
	// Log is a file that every request is appended to, as a JSON line; "": none.
	Log string

	transport func(*http.Transport) http.RoundTripper // nil: all requests go to the nodes
	// slowCommits means that an ordinary commit may outlast sqlValid. A late answer then counts, unless it was overtaken:
	// a later epoch acknowledged its first write while the client waited.
	slowCommits bool
}

// Load is a number of clients that send requests to a cluster and record what they see,
// outside the nodes. They send requests to the node that is reported as primary, and try
// the next one when a node does not answer.
//
// An answer that arrives after its client's timeout is still recorded, so the record
// includes what a stopped node answers when it continues. Load is safe for concurrent
// use. Close waits for all clients.
type Load struct {
	cfg     LoadConfig
	nodes   atomic.Pointer[[]Node]
	name    string        // distinguishes the values of different loads
	start   time.Duration // on clock.Boot
	pace    atomic.Int64  // nanoseconds
	primary atomic.Uint64 // the presumed primary; 0: unknown
	tried   atomic.Int64
	http    *http.Client
	stop    context.CancelFunc // ends the clients
	clients sync.WaitGroup
	abort   context.CancelFunc // ends requests
	sent    sync.WaitGroup     // requests under way
	late    chan struct{}      // semaphore

	requests context.Context // of all requests

	ending sync.Mutex // with slowCommits, keeps the record in the order of Op.End

	mu      sync.Mutex
	ops     []Op
	acked   int            // writes that the database acknowledged
	unknown int            // writes of unknown outcome
	epoch   protocol.Epoch // the highest that acknowledged
	change  chan struct{}  // closed and replaced at every acknowledgement
	log     *bufio.Writer
	file    *os.File // nil: no log
	failed  error    // of the log
	closed  bool
}

// NewLoad starts the clients. They run until Close.
func NewLoad(cfg LoadConfig) (*Load, error) {
	if len(cfg.Nodes) == 0 {
		return nil, errors.New("a load needs nodes to send requests to")
	}
	cfg.Writers = cmp.Or(cfg.Writers, defaultWriters)
	cfg.Pace = cmp.Or(cfg.Pace, defaultPace)
	cfg.Timeout = cmp.Or(cfg.Timeout, defaultTimeout)
	if cfg.Writers < 1 || cfg.Writers > maxWriters || cfg.Pace < 0 || cfg.Timeout < 0 || cfg.Keys < 0 {
		return nil, fmt.Errorf("%d writers, pace %v, timeout %v, %d keys: want 1 to %d writers and nothing negative",
			cfg.Writers, cfg.Pace, cfg.Timeout, cfg.Keys, maxWriters)
	}
	l := &Load{
		cfg: cfg, name: fmt.Sprintf("%08x", rand.Uint32()), start: clock.Boot(),
		late: make(chan struct{}, maxLate), change: make(chan struct{}), log: bufio.NewWriter(io.Discard),
	}
	plain := &http.Transport{
		DialContext:         (&net.Dialer{Timeout: dialTimeout}).DialContext,
		MaxIdleConnsPerHost: maxWriters,
		DisableCompression:  true,
	}
	l.http = &http.Client{Transport: plain}
	if cfg.transport != nil {
		l.http.Transport = cfg.transport(plain)
	}
	if cfg.Log != "" {
		if err := os.MkdirAll(filepath.Dir(cfg.Log), 0o700); err != nil {
			return nil, err
		}
		file, err := os.OpenFile(cfg.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			return nil, fmt.Errorf("open the log of requests: %w", err)
		}
		l.file, l.log = file, bufio.NewWriter(file)
	}
	l.pace.Store(int64(cfg.Pace))
	l.SetNodes(cfg.Nodes)
	requests, abort := context.WithCancel(context.Background())
	ctx, stop := context.WithCancel(requests)
	l.stop, l.abort, l.requests = stop, abort, requests
	for id := range cfg.Writers {
		l.clients.Go(func() { l.write(ctx, id) })
	}
	if cfg.SharedKeys {
		l.startShared(ctx, cfg.Writers)
	}
	return l, nil
}

// Close stops the clients and flushes the log. Each client still waits for the answer to
// its last request until its timeout, but not for later answers. Close returns the first
// error of the log. The record can still be read.
func (l *Load) Close() error {
	l.stop()
	l.clients.Wait()
	l.abort()
	l.sent.Wait()
	l.http.CloseIdleConnections()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return l.failed
	}
	l.closed = true
	l.noteFailure(l.log.Flush())
	if l.file != nil {
		l.noteFailure(l.file.Close())
	}
	return l.failed
}

// SetNodes changes the nodes that get requests. At least one is required.
func (l *Load) SetNodes(nodes []Node) { l.nodes.Store(&nodes) }

// SetPace changes how long the writers pause between two writes.
func (l *Load) SetPace(d time.Duration) { l.pace.Store(int64(d)) }

// Now returns the time since the load started, the clock of its record. It
// includes the time during which the machine was suspended.
func (l *Load) Now() time.Duration { return clock.Boot() - l.start }

// Ops returns a copy of the record, in the order of answers.
func (l *Load) Ops() []Op {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.ops)
}

// Acks returns the writes that the database acknowledged; see the function Acks.
func (l *Load) Acks() []Op { return Acks(l.Ops()) }

// Acked returns the number of writes that the database acknowledged.
func (l *Load) Acked() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.acked
}

// Tried returns the number of writes sent by the writers, acknowledged or not.
func (l *Load) Tried() int { return int(l.tried.Load()) }

// Failed returns the number of writes that have ended without success. Those in flight do not count.
func (l *Load) Failed() (count int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, o := range l.ops {
		if o.Kind != OpGet && o.Outcome != OK {
			count++
		}
	}
	return count
}

// Unknown returns the number of writes that may or may not have been done.
func (l *Load) Unknown() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.unknown
}

// Epoch returns the highest epoch that acknowledged a write; 0 for none.
func (l *Load) Epoch() protocol.Epoch {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.epoch
}

// Mark is a line of the log that describes an action on the cluster.
type Mark struct {
	Fault string          `json:"fault"`
	Node  protocol.NodeID `json:"node"`
	At    time.Duration   `json:"at_ns"`
}

// Mark writes an action on a node to the log, and returns the current time.
func (l *Load) Mark(fault string, node protocol.NodeID) time.Duration {
	m := Mark{Fault: fault, Node: node, At: l.Now()}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.append(m)
	return m.At
}

// WaitAcks waits until the database has acknowledged n more writes than now.
func (l *Load) WaitAcks(ctx context.Context, n int) error {
	want := l.Acked() + n
	return l.wait(ctx, fmt.Sprintf("%d more acknowledged writes", n), func() bool { return l.acked >= want })
}

// WaitEpoch waits until an epoch above old acknowledges a write, and returns that
// write.
func (l *Load) WaitEpoch(ctx context.Context, old protocol.Epoch) (Op, error) {
	var first Op
	seen := 0
	err := l.wait(ctx, fmt.Sprintf("a write acknowledged by an epoch after %d", old), func() bool {
		for ; seen < len(l.ops); seen++ {
			if l.ops[seen].isAck() && l.ops[seen].Epoch > old {
				first = l.ops[seen]
				return true
			}
		}
		return false
	})
	return first, err
}

// wait blocks until condition, called with the record locked, returns true.
func (l *Load) wait(ctx context.Context, what string, condition func() bool) error {
	for {
		l.mu.Lock()
		ok, change := condition(), l.change
		l.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-change:
		case <-ctx.Done():
			err := context.Cause(ctx)
			if errors.Is(err, context.DeadlineExceeded) {
				return fmt.Errorf("waited too long for %s (%d acknowledged in all)", what, l.Acked())
			}
			return fmt.Errorf("waiting for %s: %w", what, err)
		}
	}
}

// record keeps a request that has ended.
func (l *Load) record(o Op) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ops = append(l.ops, o)
	if len(l.ops) >= maxOps {
		l.stop() // no request may be missing from the record
	}
	l.append(o)
	if o.Outcome == Unknown && o.Kind != OpGet {
		l.unknown++
	}
	if o.isAck() {
		l.acked++
		l.epoch = max(l.epoch, o.Epoch)
		close(l.change)
		l.change = make(chan struct{})
	}
}

// append writes a line to the log. The caller holds mu.
func (l *Load) append(line any) {
	if l.file == nil || l.closed {
		return
	}
	raw, err := json.Marshal(line)
	if err == nil {
		_, err = l.log.Write(append(raw, '\n'))
	}
	if err == nil {
		err = l.log.Flush() // hand it to the operating system, so that the log survives this process
	}
	l.noteFailure(err)
}

func (l *Load) noteFailure(err error) {
	if err != nil && l.failed == nil {
		l.failed = fmt.Errorf("write the log of requests: %w", err)
	}
}
