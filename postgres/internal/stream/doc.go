// Package stream carries WAL from a primary to a replica, and fences it.
//
// The WAL receiver of a replica always connects to the Relay of its own node. The relay copies the stream from the
// Usher of the primary's node, which gives each node one seat in the write quorum.
//
// The relay spares a new stream round trips: Spares dials ahead, questions.go asks with the login what the receiver
// will ask, and shortcut.go takes the WAL that the replica has from its own disk.
//
// Relay.Move replaces a stream that works by a direct one, with TLS from server to server. The receiver still begins
// at the relay, which sends that one connection on to the primary. A direct stream that ends is followed by a relayed
// one.
//
// A fence waits for the receivers that the relay knows, and asks the operating system for all others. The usher gives
// the one turn to be without a stream. model_test.go runs all this with the decisions of the engine.
package stream
