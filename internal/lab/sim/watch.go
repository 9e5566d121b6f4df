package sim

import (
	"cmp"
	"runtime/debug"
	"syscall"
	"time"
)

// DefaultLimit is many times the duration of a typical script.
const DefaultLimit = 2 * time.Minute

// watch ends the test binary when a run hangs, because of a livelock or a lock whose holder
// sleeps. The panic shows all goroutines.
func watch(command string, limit time.Duration) (stop func()) {
	limit = cmp.Or(limit, DefaultLimit)
	began, stopped := cpuTime(), make(chan struct{})
	timer := time.AfterFunc(limit, func() {
		if hangs(limit, func() time.Duration { return cpuTime() - began }, stopped) {
			debug.SetTraceback("all")
			panic("the run is stuck: " + command)
		}
	})
	return func() { timer.Stop(); close(stopped) }
}

// hangs waits until a run has used its limit in CPU time, or uses none. One that gets little of the CPU goes on.
func hangs(limit time.Duration, used func() time.Duration, stopped <-chan struct{}) bool {
	const period, asleep = time.Minute, 5 * time.Millisecond
	for before := used(); before < limit; before = used() {
		select {
		case <-stopped:
			return false
		case <-time.After(period):
		}
		if used()-before < asleep {
			break
		}
	}
	return true
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // the arguments are valid
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
