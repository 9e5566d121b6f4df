// Package files reads and writes the files of a PostgreSQL server durably, and for the user that runs the server.
package files
