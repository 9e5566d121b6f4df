// Package process runs the programs of PostgreSQL as the user of the server, and supervises the postmaster. It knows
// nothing of roles and epochs.
package process
