// Package postgres makes an unmodified PostgreSQL server the database of a node. It creates
// the server's data, starts and stops it, and implements failover.Database: it promotes the
// server, and makes it a replica of another node's server.
//
// The IDs of PostgreSQL's timelines are the epochs of the cluster. PostgreSQL chooses the ID
// after the last one in an unbroken row of history files, so Promote first writes files that
// contain only a comment for the epochs without a primary.
//
// A replica never connects to a primary itself. It connects to a relay in this package,
// which copies the stream of the primary that the cluster has named. Fence closes the relay
// for older epochs, and waits until the replica has flushed what it received. That takes
// milliseconds, and no setting of PostgreSQL has to change.
//
// A failover needs no SQL. Positions come from the WAL files (walTracker), and a promotion is a
// file and a signal. A follower observes the files, the process and the relay, and the pure
// function decide chooses its next step. Only follower.replace destroys data. On the primary, a
// gate admits the other nodes. A monitor uses SQL for health, warnings and slots.
//
// A write is acknowledged when a quorum has flushed it, because synchronous_standby_names
// has the write quorum of the cluster. docs/postgresql.md has all settings and the limits.
package postgres
