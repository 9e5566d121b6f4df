// Package proxy gives an application one address that leads to the primary. docs/connect/proxy.md is its manual.
//
// Each session of a client has one server connection, its link. The proxy logs in with the client's password, and then
// passes messages on. Four rules hold:
//
//  1. Nothing that was sent to a server is sent again.
//  2. A session moves to another server only with a snapshot of its state that was taken after its last request, or
//     that the guard's reports have kept current, and only if the state on the new server is equal. Any other session
//     is closed.
//  3. A session that loses its server gets SQLSTATE 08007 if a request was in flight, and 57P01 otherwise.
//  4. The proxy's own messages write nothing, and describe only statements for which that is known to be safe.
//
// The files, from the outside in:
//
//	proxy.go, listen.go   accept connections, within the limits, and stop
//	members.go, memory.go find the nodes of the cluster, and remember them across restarts
//	credentials.go        replaces the token and the authorities while the proxy runs
//	feed.go, tracker.go   learn from the nodes where the primary is
//	drain.go              parks the sessions when a handover is announced
//	reads.go              the second address: learns from the nodes which replicas serve
//	readsources.go        decides which server a session for reads gets, without I/O
//	readsession.go        leads such a session there, and moves it
//	readwrites.go         makes it see the commits that the proxy has acknowledged
//	greeting.go, login.go the start of a session, toward the client and toward the server
//	password.go           prepares a password as PostgreSQL does
//	session.go, gate.go   the life of a session, and the right to write to its server
//	cancel.go, hangup.go  cancel requests, and clients that leave before their last answer
//	liveness.go           ends dead connections to servers
//	requests.go           passes the client's messages on, or holds them
//	answers.go, link.go   pass the server's messages on, and ask the proxy's own questions
//	flow.go               knows what is in flight, without I/O
//	drift.go, sqltext.go  know whether prepared statements would mean the same if they were parsed now, without I/O
//	chores.go             decides when a session gets a probe, a snapshot or a move
//	snapshot.go, move.go  read the state of a session, and restore it on another server
//	shapes.go             knows the types of prepared statements whose tables are locked
//	reserve.go            knows the state of a busy session, for the death of its server
package proxy
