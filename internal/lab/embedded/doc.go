// Package embedded runs whole nodes inside a test, as a program that calls ha.Open does: with sockets and files, and
// with a database that has no data. Its own tests cover what only such a cluster shows of the root package.
package embedded
