package clock

import (
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Boot returns the time since the machine booted, including the time for which it
// was suspended.
func Boot() time.Duration {
	var ts unix.Timespec
	// unix.ClockGettime would tell Go's scheduler of the call, which wakes its monitor thread.
	//nolint:gosec // G103: the kernel fills ts
	_, _, errno := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(&ts)), 0)
	if errno != 0 {
		return monotonic()
	}
	return time.Duration(ts.Nano())
}
