package clock

import (
	"runtime"
	"testing"
	"time"
)

func TestBootNeverGoesBack(t *testing.T) {
	last := Boot()
	for range 100_000 {
		now := Boot()
		if now < last {
			t.Fatalf("%v after %v", now, last)
		}
		last = now
	}
	if monotonic() > Boot() {
		t.Errorf("the process has run for %v, the machine for %v", monotonic(), Boot())
	}
}

// The monotonic clock of Quick advances like Boot.
func TestQuickRunsAsBoot(t *testing.T) {
	before := Boot()
	_, start := Quick()
	after := Boot()
	for range 10_000 {
		low := Boot() - after
		_, now := Quick()
		high := Boot() - before
		if runtime.GOOS == "darwin" { // each clock rounds its ticks; and under tools/as-macos, NTP slews one of them
			slack := time.Microsecond + high/1000
			low, high = low-slack, high+slack
		}
		if passed := now - start; passed < low || passed > high {
			t.Fatalf("%v have passed, by Boot %v to %v", passed, low, high)
		}
	}
}
