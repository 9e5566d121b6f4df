// Package postgres makes an unmodified PostgreSQL server the database of a node. It creates
// the server's data, starts and stops it, and implements failover.Database: it promotes the
// server, and makes it a replica of another node's server.
//
// The IDs of PostgreSQL's timelines are the epochs of the cluster. PostgreSQL chooses the ID
// after the last one in an unbroken row of history files, so Promote first writes files that
// contain only a comment for the epochs without a primary.
//
// A replica connects to the relay of its node, which copies the stream of the primary that the cluster has named, or
// sends the connection on to that primary. Fence closes the relay for older epochs, and waits until the replica's
// receiver has ended. That takes milliseconds, and no setting of PostgreSQL has to change.
//
// A failover needs no SQL. Positions come from the WAL files, and a promotion is a file and a signal. This package has
// the contract and the commands. The work is in the rooms below internal, which docs/design/adr/0001-layout.md lists
// in their order; furnish connects them.
// Each owner in a room observes, lets a pure function decide, and takes one step:
//
//	primary.Owner     decide.Promotion  how the server becomes primary; planSlots keeps its slots in order
//	primary.Gate      planGate          how far logical consumers may read
//	replica.Follower  decide.Replica    how a replica comes to follow; only Follower.replace destroys data
//	replica.Mover     decide.Way        whether its WAL goes directly or through the relay
//	stream.Usher      decide.Turn       which replica may be without a stream
//	health.Monitor    diagnose          whether it works; decide.Hang ends a WAL receiver that hangs
//	archive.Keeper    archiving.Decide  which files the WAL archive lacks, and which node sends them
//	major.Upgrader    upgrade.View      how the data gets to a new major version
//	conf.Configurer   sortOut           which of the cluster's settings it gets
//
// A write is acknowledged when a quorum has flushed it, because synchronous_standby_names
// has the write quorum of the cluster. docs/postgresql/overview.md has the limits.
package postgres
