// Package api describes the HTTP API of a node and talks to it: the types of
// every request and answer, the error codes, and a Client.
//
// The repository lists the routes in docs/reference/http-api.md, and with their types in docs/openapi.json.
//
// Writes of replicated state answer with a Result. Reads of replicated state are
// linearizable, or return the node's own copy with ?stale=true; the answer includes a
// Freshness. Every request accepts ?timeout=DURATION, at most MaxTimeout. Every error is
// an Error with one of the codes.
//
// The package depends only on the standard library and on package protocol.
package api

import "time"

// ForwardedHeader is set in the answer to a write that a node has forwarded to the leader.
const ForwardedHeader = "Aiondb-Ha-Forwarded"

// Limits of requests and answers.
const (
	// DefaultTimeout is how long a node works on a request without ?timeout=.
	DefaultTimeout = 5 * time.Second
	// MaxTimeout is the longest ?timeout= that a node accepts.
	MaxTimeout = 60 * time.Second
	// MaxKeyLen and MaxValueLen limit a key and a value, in bytes. A byte can
	// take four in the log's JSON, and an entry must fit into a Raft message.
	MaxKeyLen   = 1 << 10
	MaxValueLen = 128 << 10
	// MaxRequestLen limits the JSON of a request, in bytes.
	MaxRequestLen = 64 << 10
	// MaxTogether limits the reads, or the writes, of single keys in one request.
	MaxTogether = 128
	// MaxWatchesTogether limits the watches in one stream. A stream with many of them writes the updates of
	// a moment at once.
	MaxWatchesTogether = 512
	// DefaultListLimit and MaxListLimit limit the number of entries in Entries.
	DefaultListLimit = 100
	MaxListLimit     = 1000
	// MaxListBytes limits the JSON of the list in Entries or Settings, in bytes. A longer
	// list is cut and has More set.
	MaxListBytes = 4 << 20
)
