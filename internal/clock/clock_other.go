//go:build !linux && !darwin

package clock

import "time"

// Boot returns a monotonic time. On this system it may stop while the machine is
// suspended.
func Boot() time.Duration { return monotonic() }
