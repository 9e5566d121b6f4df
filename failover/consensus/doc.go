// Package consensus adapts hashicorp/raft to the needs of the failover driver. Every Raft
// message passes through a Transport, which keeps the primary's lease. A Consensus
// answers the driver, and everyone who proposes commands, with the errors of package
// failover.
//
// # The lease
//
//	leader's Transport                          voter's Transport
//	s = now
//	AppendEntries of term t ──────────────────► inbox ─► Raft ─► release
//	                                            promised to a later epoch: withhold the answer
//	                                            otherwise: note the time, send the answer
//	success: this voter's renewal is s ◄───────
//	guard extended to the quorum-th newest renewal + D·(1−ε)
//
// Package fencing explains why the lease is safe, and the type lease what this package adds.
//
// # Time
//
// A follower notices a dead leader one heartbeat timeout after its last message, plus up to
// a sixteenth. Raft alone takes one to three timeouts; see keepTime. The lease is
// slightly shorter than the timeout, so after an ordinary election nobody waits for it.
//
// # Use
//
//	trans := consensus.NewTransport(inner, opts) // inner: *raft.NetworkTransport
//	cons := consensus.New(trans)
//	...                                          // connect the receiver of leadership changes
//	err := cons.Start(conf, voters, fsm, stores) // from here on its methods work
//	...
//	cons.Close()                                 // shuts Raft down, and closes trans
package consensus
