// Package core is a node of the cluster without sockets and files of its own. It connects
// Raft, the replicated state, the fencing guard and the failover driver. The root package
// runs it with the HA port and a state directory. Package sim runs the same code on a
// simulated network, disk and clock.
//
//	           messages of other nodes        Database of the embedder
//	                     │                              ▲
//	                     ▼                              │
//	Propose, Read ──► Node ──────────► failover.Driver ─┘
//	     │             │                │   │   │   │
//	     │             │     Health ◄───┘   │   │   └──► fencing.Floor (durable)
//	     │             │        ▲           │   │
//	     │             │     gossip         │   └──────► fencing.Guard ◄─┐ extends
//	     ▼             ▼                    ▼                            │
//	 fsm.FSM ◄── consensus.Consensus (hashicorp/raft) ──── consensus.Transport ──► Config.Wire
//	                   │
//	                   ▼
//	        Disk (measures writes) ──► Config.Log
//
// # Rooms
//
// The packages below this one have one job each, and know no owner:
//
//	upkeep     paces the background tasks
//	directory  keeps the identity of the state directory
//	metadata   reads what the cluster has committed about itself
//	peers      observes the other nodes: one record for each, one loop, one snapshot
//	ledger     records how far this node and the others have come
//	route      takes commands and reads to the leader
//	disk       watches the speed and the room of the disk
//	remains    makes a new cluster of a stopped node
//	readers    serves the proxies that lead reads to this node
//
// # Owners
//
// Node builds, starts and closes the parts, and passes requests on. Each decision has one owner, whose fields name
// the parts that it uses; wiring.go fills them. No owner knows the Node.
// An owner with a planner only observes, asks the planner, and carries out its answer.
//
//	owner       decides                                          with
//	operations  whether an operation is in the way of another    package ops
//	Reports     whether this node is ready to take over
//	Members     who is listed, and who votes                     plan.Members
//	Replicas    what the members without a vote lack             plan.Losses
//	writeSets   which nodes a write needs                        plan.Copies
//	Timekeeper  which timeouts a node uses                       plan.Chooser, plan.TimingChange, plan.Rollout
//	Handovers   which handovers the node asks of its driver
//	Custodian   which disks and databases count                  package custody
//	inspector   whose answer counts in a ballot                  package custody
//	Orders      whether a permit or a discard is safe            package custody
//	Recoverer   how running nodes go on without a majority       package custody
//	Upgrades    how the database gets to a new major version     package upgrade
//	membership  when this node joins and leaves                  admission
//	registrar   what the state says about this node's database
//	Roster      which other nodes are lost or too old
//
// # Order
//
// Construct makes the parts, and nothing runs yet. Connect gives the driver its parts and
// subscribes it to the replicated state. So no part is used before it exists, and no nil
// checks are needed. Start takes these steps (Node.Steps), which rely on the earlier
// ones:
//
//	floor     from now on this node supports no leader of an epoch below its durable floor (I5)
//	raft      Raft restores the state and takes part in elections, in terms above
//	          the epochs of the floor and of the database
//	disk      the disk is probed while this node leads
//	driver    the database is fenced at the floor and becomes a replica; the driver follows Raft
//	upkeep    the owners begin their rounds
//
// After Start, the owner passes the messages of other nodes to HandleMessage.
//
// Close reverses this order. Upkeep ends. The driver hands the primacy over, closes the guard
// for good and demotes the database. Meanwhile Raft ends and closes Config.Wire. The disk is
// no longer probed. HandleMessage works for as long as possible: if its predecessor says
// that its guard is closed, a new primary need not wait for the lease. The owner then
// closes what it has passed in Config.
package core
