// Package wal reads and tidies the WAL files of a PostgreSQL server, whether the server runs or not. It finds where the
// WAL ends, and makes the IDs of timelines equal to epochs. It starts no program and sends no query.
package wal
