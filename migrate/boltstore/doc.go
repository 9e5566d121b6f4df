// Package boltstore reads and writes the database files of hashicorp/raft-boltdb v1
// and v2 without that module. raft-boltdb v2.3.1 does not compile together with
// raft v1.8.0, because go-metrics v0.7.0 lacks a package that it imports.
//
// A file is a bbolt database with two buckets:
//
//	logs   8 bytes, big endian: the index  ->  the entry in MessagePack, a map of field names
//	conf   a stable key                    ->  its bytes; a uint64 is 8 bytes, big endian
//
// Version 1 used boltdb/bolt, which has the same file format as bbolt. The time of
// an entry has one of two formats, depending on the version of go-msgpack that
// wrote it. This package reads both; see [TimeFormat] for what it writes.
//
// A Store behaves like raft-boltdb v2 where a program might rely on it. Wrap it in
// logstore.Checked to get a logstore.Store.
package boltstore
