// Package api describes the HTTP API of a node and talks to it: the types of
// every request and answer, the error codes, and a Client.
//
//	GET    /v1/status                       Status
//	GET    /v1/nodes                        Nodes
//	POST   /v1/nodes                        Member: register the address of a node's database
//	DELETE /v1/nodes/{id}                   remove that address and the node's shard assignments
//	GET    /v1/snapshot                     the whole replicated state, as a text file that ends with a checksum
//	PUT    /v1/snapshot                     likewise as the body: Restored
//	POST   /v1/members                      AddMember: add a node to the cluster; answers with MemberChanged
//	POST   /v1/members/remove               RemoveMember: remove a node for good; answers with MemberChanged
//	POST   /v1/discard                      Discard: let a node give up data that is not the cluster's
//	POST   /v1/replace                      Replace: accept the new state directory of a node that has lost its own
//	GET    /v1/kv?prefix=&limit=&all=       Entries; ?after=KEY continues the list
//	GET    /v1/kv?key=A&key=B               Entries, without keys that do not exist
//	POST   /v1/kv                           Writes: several writes of keys, each by itself; answers with WriteResults
//	GET    /v1/kv/{key}                     KeyValue
//	PUT    /v1/kv/{key}                     the body is the value; ?if_revision=N: only if the key has revision N
//	DELETE /v1/kv/{key}                     likewise; revision 0 means that the key does not exist
//	GET    /v1/watch?kind=&prefix=&from=    Server-Sent Events, each an Update; ?after=CURSOR continues
//	POST   /v1/watch                        Watches: several in one stream
//	GET    /v1/config                       Settings
//	GET    /v1/config/{name}                SettingValue
//	PUT    /v1/config/{name}                the body is the value
//	DELETE /v1/config/{name}
//	GET    /v1/shards                       Shards
//	POST   /v1/shards/assign                ShardAssignment
//	POST   /v1/shards/transfer              ShardTransfer
//	POST   /v1/switchover                   Switchover: hand the primary role to another node
//	GET    /v1/pause                        Rules
//	POST   /v1/pause                        Pause: stop automatic failover, or put one node into maintenance
//	DELETE /v1/pause?node=                  resume failover, or end the maintenance of one node
//	GET    /v1/timing                       ClusterTiming
//	POST   /v1/timing                       SetTiming: change the timeouts of the cluster
//	POST   /v1/timing/reset                 SetTiming: the same without a quorum; answers with TimingReset
//	POST   /v1/failover                     PermitFailover: let one node take over once
//	GET    /v1/events?after=                Server-Sent Events, each an Event; ?follow=false: Events
//	GET    /v1/failovers                    Failovers, from the journals of all nodes
//	GET    /v1/session                      Session; POST a Login to log in, DELETE to log out
//	GET    /primary /replica /leader /health /ready      Probe, with status 200 or 503
//	GET    /read-write /master /read-only                the same; /replica and /read-only take ?lag=
//	GET    /metrics                         text for Prometheus
//	GET    /                                the dashboard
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
