// Package sim simulates clusters. Each node is an internal/core Node, with real
// hashicorp/raft and the real failover driver. The network, disks, clocks and databases are
// simulated in virtual time. A seeded script injects faults, and a ledger that sees every
// node checks the invariants. Only the tests of this package use it.
//
//	clients ──► database ─────────────── records ──────────────► database     ◄── model: WAL, flush, quorum,
//	               ▲ Promote, Demote, Fence, Position               ▲              fence, guard
//	               │                                                │
//	           core.Node ───────── ballots, notices, reads ────► core.Node    ◄── real
//	               │                                                │
//	   ────────────┴────────────────────────────────────────────────┴────────────
//	   gate      wire        network         disk: log, floor, snapshots   clock  ◄── simulated
//	   (pause)               (cut, lose,     (slow, stuck; a crash loses   (own rate)
//	                         repeat, delay)  what is not synced)
//	                                   ▲
//	                     Script ───────┘            ledger
//
// Gossip is simulated, too: each node asks the others in turn, as often as memberlist does.
// Scripts can change who has a vote. That uses Raft directly, because the product has no
// command for it. At most one node is without a vote at a time, because the model database
// counts a quorum of all nodes.
//
// With Script.Layout the network has distance. links delays each message as its link and TCP would, and a call pays
// for a dial unless its pool has an idle connection. A probe then records the Service of the cluster. Runs without a
// layout use none of this.
//
// With Script.Replog the databases are the real internal/replog; see replogDatabase.
//
// # What is checked
//
// The ledger checks the following at every acknowledgement, read, promotion, answer to a
// ballot, confirmed AppendEntries and received record, and every few milliseconds:
//
//	I1       at most one guard is open and leased; each epoch has at most one primary; nothing is
//	         acknowledged in an epoch after a later one has a primary
//	I2       no floor decreases, not even in a crash, or is below a promise in an answer; when a guard
//	         opens, the epoch is on disk
//	I3       the log of a primary has every write that was acknowledged in an earlier epoch; logs are
//	         compared by checksums over everything up to an LSN
//	I4       after a pause, the guard has lapsed if another node was promoted meanwhile
//	I5       after a promise, nothing of a lower epoch is supported or accepted
//	I6       a connected quorum acknowledges within DefaultBound; the log of a promoted node reaches as far
//	         as those of a quorum; in the end all nodes follow one primary
//	I7       lost, repeated, delayed and foreign messages change none of this and depose no primary
//	stale    a read shows everything that was acknowledged before it started
//	age      a stale read of the replicated state has everything that was committed longer ago than its age
//	state    in the end, the replicated state of every node has all keys that were acknowledged
//	history  the log of a replica is a prefix of its primary's; all nodes apply the same records
//	liveness with only the permanent faults of a minority left, writes are acknowledged within DefaultBound
//	order    the parts of a node start in their order: the driver uses no Raft that does not run
//
// # Faults
//
// The table kinds lists them. Every fault ends by itself, so each can be left out of a
// script; Minimise does that when a run fails. Under tools/replay a script and its seed
// determine the whole run; see package replay. Result.Command repeats it.
//
// A pause stops every goroutine of a process at its next message, disk write, log line or
// call between parts, and timers continue, as with SIGSTOP; see gate. After a crash, the disk
// has what was synced and a random part of the rest, and connections are lost. A wrong clock
// affects everything that the node measures; see bootClock. A cut connection loses messages
// silently, and a broken one returns errors.
//
// # How the simulator is tested
//
// The table mutants breaks each rule in turn, by replacing what surrounds the real parts. Each
// break must be noticed, either here or by the model checker in failover/machine. Other tests
// break the lease or the promises alone, to show what the remaining one guarantees.
package sim
