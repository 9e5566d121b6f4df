// Package decide has the decisions of the PostgreSQL engine as pure functions. Each takes what its caller has observed,
// and returns the next step. The package reads no clock, no file and no connection.
package decide
