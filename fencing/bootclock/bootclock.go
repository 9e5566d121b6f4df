// Package bootclock has the clocks for a lease:
//
//	guard := fencing.NewQuickGuard(bootclock.Now, bootclock.Quick)
//
// The clock behind time.Since stops while the machine sleeps, so a primary that woke up would believe that it still
// had its lease. This is a package of its own because package fencing needs nothing but the standard library.
package bootclock

import (
	"time"

	"github.com/aiondb/aiondb-ha/internal/clock"
)

// Now returns the time since a fixed moment. Setting the date has no effect on it. On Linux and macOS it includes the
// time for which the machine has slept. On other systems it is Go's monotonic clock.
func Now() time.Duration { return clock.Boot() }

// Quick is a fencing.QuickClock. It spares most checks of a guard a system call.
func Quick() (wall, monotonic time.Duration) { return clock.Quick() }
