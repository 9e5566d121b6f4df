// Package gossip observes which nodes are alive. It runs hashicorp/memberlist among
// the nodes and reports typed evidence: a node is alive, a node is dead, or a node
// has sent this heartbeat with this round-trip time.
//
//	              probe (UDP)                 ack + Heartbeat
//	 +--------+ -------------------> +--------+ ----------.
//	 | node 1 |                      | node 2 |           |
//	 +--------+ <------------------- +--------+ <---------'
//	     |
//	     | Evidence{NodeID 2, Heartbeat, RTT, At}
//	     v
//	health monitor            Members, Lookup(id) -> HA address
//
// The acknowledgement of a probe contains the current heartbeat of the node, so
// positions are as recent as the probes, without additional packets. The metadata
// of a node contains its addresses and version, so a node that returns with another
// address is found by its ID.
//
// Gossip is only evidence: no node is promoted or fenced because of it. It may
// wrongly consider a node alive or dead for about a second, and for 15 round trips
// more if nodes are far apart; see Config.RoundTrip.
//
// The name of a member is its node ID in decimal. Gossip joins the configured nodes
// in the background until it sees all of them, and again after it has lost one,
// because memberlist forgets nodes that have been dead for a long time.
//
// If a node ID appears at a second address, either the node has moved or two nodes
// have the same ID. Gossip probes both addresses. If both answer it logs an error;
// otherwise it uses the new address as soon as the old one is dead.
package gossip
