// Package transport carries all traffic between nodes over one port, authenticated
// and encrypted with keys derived from the cluster secret.
//
//	                     cluster secret (32 bytes or more)
//	                                |
//	                     HKDF-SHA256, with a label for each
//	       +------------------------+----------------------+
//	       | TLS key (Ed25519)      | gossip key (AES-256) | message key (HMAC)
//	       v                        v                      v
//	+-------------+          +-------------+        frames of ALPNMessage
//	| HA port TCP |          | HA port UDP |
//	+------+------+          +------+------+
//	       | a knock, TLS 1.3       | memberlist packets that
//	       | both sides             | one of the keys decrypts
//	       v ALPN                   v
//	  +---------+-----------+-----------------+----------+
//	  | raft    | msg       | gossip          | probe    |
//	  +---------+-----------+-----------------+----------+
//	   Raft-       Messenger   Mux.Gossip-      CheckPeers
//	   Transport               Transport
//
// Every connection passes three checks, each with its own limits:
//
//   - The knock (see knock.go): the first packet proves that the client holds the
//     cluster secret. Other clients receive no answer, except that a node with
//     another secret is told so. They cost one parsed ClientHello.
//   - TLS 1.3 with certificates on both sides. With the secret alone, each side
//     compares the other's public key with those of the accepted secrets, and the
//     dates and names in the certificate are ignored. With certificates of the
//     operator, their chain and dates are checked, and they name the node (see
//     certificates.go).
//   - The limit of connections per source.
//
// Rejected connections are logged once per source and minute.
//
// # Identity of a peer
//
// If nodes have certificates, a node can only act as the one that its certificate
// names. Connections to a node verify its name (DialNode), and its messages and
// those of Raft must name it as their sender (Messenger, RaftTransport). With the
// secret alone, every holder of the secret can act as any node. Gossip packets are
// encrypted with a key that all nodes share, so their content is only evidence.
//
// # Rotation
//
// An Identity has one secret that it uses and several that it accepts. Mux.Renew
// replaces it while the port is open. A secret is replaced on all nodes in three
// steps, and after each step any two nodes still understand each other: (old) ->
// (old, new) -> (new, old) -> (new). Certificates of the same CA are simply
// replaced. To replace the CA, use a file with both in between.
//
// Open connections stay until their secret or certificate is no longer accepted.
// The client closes idle message connections right away, so that none is closed
// later during a request. Those of the database go on under the new secret if both
// ends have it; see carryover.go.
//
// # Distance
//
// A dial takes two round trips, and three for messages. So connections that a failover needs are opened before it:
// see Messenger.Dial and RaftTransport.DialSpares. Waits for a node grow with its round trip in Mux.Meter.
//
// # Guarantees of a call
//
// Messenger.Call distinguishes an answer, a request that was certainly not executed
// (ErrNotSent), and one that may have been (ErrNoAnswer). It repeats a request only
// if executing it twice is harmless.
//
// Frames are numbered and authenticated with keys for one direction of one
// connection, derived from the TLS exporter and the message key. A frame that is
// repeated, reflected or taken from another connection is rejected before it is
// parsed.
package transport
