//go:build !linux

package priority

import "runtime"

// Raise does nothing, because only Linux has a priority for each thread.
func Raise() error { return nil }

// Raised returns false.
func Raised() bool { return false }

// LockOrdinaryThread binds the calling goroutine to its thread for good.
func LockOrdinaryThread() { runtime.LockOSThread() }

// Ordinary returns false.
func Ordinary() bool { return false }
