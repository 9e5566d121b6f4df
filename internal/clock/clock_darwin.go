package clock

import (
	"time"

	"golang.org/x/sys/unix"
)

// Boot returns the time since the machine booted, including the time for which it slept.
//
// Go's own clock is mach_absolute_time, which stops during sleep. According to Apple's clock_gettime(3),
// CLOCK_MONOTONIC_RAW continues, and no adjustment of the wall clock affects it.
func Boot() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC_RAW, &ts); err != nil {
		// Every macOS that Go supports has this clock. Falling back to another one could extend a lease.
		panic("read CLOCK_MONOTONIC_RAW: " + err.Error())
	}
	return time.Duration(ts.Nano())
}
