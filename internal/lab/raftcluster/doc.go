// Package raftcluster runs clusters of plain hashicorp/raft on any combination of
// log stores, for tests. It uses real NetworkTransports over loopback TCP, real
// snapshot files, and a network that can lose messages.
//
//	Cluster  --  Node 1   raft.Raft | FSM | store of any kind | snapshots on disk
//	         |   Node 2      |
//	         |   Node 3   NetworkTransport
//	         |               |
//	         '-- Network: which requests and answers are lost
//
// The FSM records every command in order, so lost, repeated and invented entries
// are noticed. The package tests stores, not failover.
package raftcluster
