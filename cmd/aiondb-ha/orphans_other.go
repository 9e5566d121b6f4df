//go:build !linux

package main

// reapOrphans calls run. Only Linux has containers in which this program is PID 1.
func reapOrphans(run func()) { run() }
