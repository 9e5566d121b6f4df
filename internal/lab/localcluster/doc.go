// Package localcluster runs a cluster as real processes on this machine, puts load on
// it, and judges what the clients saw. The demo, the torture and the end-to-end tests
// use it.
//
//	Cluster ── starts, stops and kills ──► aiondb-ha serve, once for each node
//	   ▲                                       ▲
//	   │ API, dump of the data                 │ /v1/data, /v1/kv
//	   │                                       │
//	 caller ◄── record of every request ──── Load
//	   │
//	   └── History ──► Judge ──► Finding: acknowledged, lost, dual primary, stale,
//	                             linearizable, longest gap, failovers
//
// Cluster leaves no process behind, no matter how its own process ends. Load records
// requests and answers outside the nodes, on one clock. Judge decides by that record, and
// never by what the nodes say about themselves.
package localcluster
