// Package failover keeps exactly one database of a cluster primary. An embedding server
// implements [Database], and asks the guard that it receives before it acknowledges a
// write. [WriteStopper], [Drainer] and [WriteWatcher] are optional additions to Database, and
// [Witness] is the Database of a voter without data.
//
// A program that has its own hashicorp/raft, and no log beside it, needs only
// [github.com/aiondb/aiondb-ha/failover/attach].
//
// A [Driver] runs the failovers of one node:
//
//	Raft's leadership ─┐   ballots, notices ─┐   timeline history ─┐   health ─┐
//	                   ▼                     ▼                     ▼           ▼
//	       ┌───────────────────────────────────────────────────────────────────────┐
//	       │ Driver: goroutines, deadlines, disk, network                          │
//	       │    │ inputs with their time              ▲ actions                    │
//	       │    ▼                                     │                            │
//	       │ machine.Orchestrator: every step ────────┘                            │
//	       └───────────────────────────────────────────────────────────────────────┘
//	           │              │                 │                  │
//	           ▼              ▼                 ▼                  ▼
//	 fencing.Floor, Guard   Database        Consensus, Peers     journal
//	                        (promote,       (commit, transfer,   (what happened,
//	                         demote, fence)  ask for ballots)     and why)
//
// A failover, on the node that Raft elects:
//
//  1. It commits an entry of its own. The term of that entry is the epoch.
//  2. It promises itself to the epoch: it stores the floor, fences its database and reads
//     the position. Then it asks every other voter for a ballot.
//  3. A quorum of grants wins the ballot. If a voter has a better position, leadership
//     goes there instead. If there is no quorum, the node asks again later.
//  4. It waits until no earlier primary can hold a lease, usually not at all.
//  5. It commits the promotion to the timeline history.
//  6. It stores the fencing token, opens the guard and promotes the database.
//
// When the node loses leadership, sees a higher epoch or hands over, it closes the guard
// for good in this epoch. Only then does it demote the database.
//
// The primary holds a lease that every heartbeat to a quorum renews ([Lease]). A primary
// that was stopped, cut off or suspended therefore stops acknowledging before another one
// is promoted.
//
// Package machine decides the steps of a failover, and internal/plan/succession who leads next. Package consensus
// implements [Consensus] and [Lease] with hashicorp/raft. docs/design/protocol.md explains the protocol, and
// docs/design/invariants.md the invariants I1 to I7 that comments refer to.
package failover
