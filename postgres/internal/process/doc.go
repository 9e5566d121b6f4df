// Package process knows what is installed now, runs those programs as the user of the server, and supervises one
// start of the postmaster. It decides nothing about roles and epochs.
package process
