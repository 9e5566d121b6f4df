package machine

// The files model_*_test.go are an explicit-state model checker. It looks for a way to break
// the failover protocol by trying every order of events.
//
//	real code                                model of
//	─────────                                ────────
//	Orchestrator                             Driver: the same steps in the same order, with anything in between
//	election.Ballot, Voter.Decide            Raft: terms, logs, commit by quorum; an election takes one step
//	fencing.Guard, Renewals, LeaseWait       the database: records, fence, truncation, stream, quorum
//	protocol.History.Lineage, CommonPrefix   the floor (compared with fencing.Floor), time, crashes, messages
//
// The cluster has three nodes. It starts cold, or with node 1 as primary of epoch 1. From there
// the checker takes every step that the bounds allow, in every order:
//
//   - elections, AppendEntries, loss of leadership without a reason
//   - ballots, and answers that are missing, late or repeated
//   - calls that fail, timers, and steps of the clock
//   - writes, and single records on their way to replicas
//   - crashes, each followed by a restart
//
// A node that is down or paused is a node that takes no step while others do.
//
// These invariants must hold in every state:
//
//	I1       Only one node ever opens its guard in an epoch. With the lease, only one guard is open at any
//	         instant, and no write is acknowledged in an epoch when a later one has a primary.
//	I2       No floor decreases.
//	I3       Every acknowledged record is in the log of every later primary.
//	I5       After a node has answered a ballot for E, it supports no leader and accepts no record of a
//	         lower epoch.
//	history  An epoch has one fork. The log of a new primary matches the history. The log of a replica is a
//	         prefix of its primary's log.
//
// From states of random walks, the checker also stops all faults and expects a primary that all
// nodes follow (I6).
//
// # How it works
//
// A state is a plain value. Two states are equal if 128 bits of their hash are.
//
// An Orchestrator has no copy function. So a machineState stands for all histories of inputs
// after which the Orchestrator is in the same state (see fingerprint). It keeps one of these
// histories, and learns its transitions by replaying it in the real code.
//
// scenario.Fine chooses between two granularities. The coarse one answers a ballot and delivers
// the answer in one step, and proposes an entry as soon as the machine asks for it. The fine one
// splits these steps, and delivers inputs to the machine late.
//
// A search visits all states, nearest first, so its traces are the shortest. Random walks reach
// states that are further away, and their traces are shortened afterwards.
//
// # What it does not cover
//
//   - goroutines and locks of the driver and of Raft, and bytes on disk
//   - clusters of more than three nodes, and changes of the voters; see internal/plan
//   - stalled disks, witnesses and max_failover_lag
//   - delays of an AppendEntries on its way to a voter; they would only shorten the lease
//   - the timers of Timing: except for the lease, a timer may expire at any time
