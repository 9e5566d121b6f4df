// Package machine decides which node becomes primary. It is a plain state
// machine: inputs and times go in, actions come out. It has no goroutine, clock,
// disk or network, and knows nothing of hashicorp/raft. Package failover feeds it
// and carries out its actions.
//
//	following ──► beginning ──► preparing ──► balloting ──► awaitingLease
//	                                ▲          │     │            │
//	                      no quorum └─ resting ┘     │            ▼
//	                                                 │         forking ──► acquiring ──► promoting ──► primary
//	                  better position, higher epoch  │                         │             │            │
//	                                                 ▼                refused  ▼     failed  ▼  handover  ▼
//	                                              offering: leadership goes to another node, or to a new term
//
// Losing leadership leads from every phase back to following.
//
// A node that Raft elects is not primary yet. It commits an entry, whose term is
// the epoch. It promises itself to that epoch and asks the other voters for a
// ballot. It waits until no earlier primary can hold a lease. It commits the fork
// of the timeline. Then it takes the fencing token and promotes its database.
//
// An epoch in which leadership was offered to another node, or in which a
// promotion failed, is spent: this node never becomes primary in it. It needs a
// new Raft term to try again.
//
// The transcripts in testdata/transcripts specify the machine by example.
// docs/design/invariants.md lists the invariants I1 to I7 that comments refer to. The files
// model_*_test.go are a model checker that runs the machine through every order of
// events within its bounds.
package machine
