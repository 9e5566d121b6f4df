//go:build linux && cgo

// Command capi is the C library, libaiondb_ha.so. `make lib` builds it; aiondb_ha.h is its
// documentation.
//
//	C, Rust ──► aha_open ──► settings lines ──► ha.Open
//	callbacks ◄── database (ha.Database) ◄──────┘
//	aha_lease ◄── mirror ◄── fencing.Guard           read without a call into Go
//
// The interface is a table of callbacks and a few functions that answer in JSON. New settings,
// commands and fields of an answer therefore need no new function. calls.c defines the functions, and
// passes each call to a goroutine. signals.c keeps the program's signal handlers away from Go.
package main

func main() {}
