//go:build race

package testkit

// RaceEnabled is true under the race detector, which also drops random items from pools.
const RaceEnabled = true
