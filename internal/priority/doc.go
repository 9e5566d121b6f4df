// Package priority lets a node run ahead of the server beside it. A server with a process for each client otherwise
// takes the processor from heartbeats and from a recovery, just when its clients are most eager.
package priority
