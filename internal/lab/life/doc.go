// Package life draws what happens to a PostgreSQL cluster with two sites, and judges what its backups, a logical
// consumer and its status were worth afterwards. It has no clock and does no I/O. TestLife in package e2e plays a Plan
// on real servers, and writes the Record.
package life
