package priority

import (
	"context"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// busyShare is the part of a core from which a process counts as busy. An idle node uses a tenth of that.
	busyShare = 0.2
	// idleAfter is how long a process keeps all processors after it was last busy. A failover ends within that.
	idleAfter = 2 * time.Second
)

// processors is the state of Economize.
var processors struct {
	sync.Mutex
	single bool
	busy   time.Time
}

// Economize runs the Go code of this process on one processor while it is idle, until ctx ends. With more, each
// goroutine that wakes another also wakes a thread, which finds no work.
//
// A thread that waits for its turn on a core then holds up all others, so use it only after Raise.
func Economize(ctx context.Context, node protocol.NodeID) {
	economize(ctx, node, func() time.Duration {
		var u syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // the arguments are valid
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	})
}

func economize(ctx context.Context, node protocol.NodeID, cpuTime func() time.Duration) {
	ExpectWork()
	defer ExpectWork()
	for {
		before, began := cpuTime(), time.Now()
		select {
		case <-ctx.Done():
			return
		case <-time.After(pace.Next(node, pace.Poll)):
		}
		if float64(cpuTime()-before) > busyShare*float64(time.Since(began)) {
			ExpectWork()
		}
		processors.Lock()
		// The change stops all goroutines, so it must not wait for the start of a program.
		if !processors.single && time.Since(processors.busy) >= idleAfter && syscall.ForkLock.TryRLock() {
			runtime.GOMAXPROCS(1)
			syscall.ForkLock.RUnlock()
			processors.single = true
		}
		processors.Unlock()
	}
}

// ExpectWork gives the process all its processors at once; see Economize. Call it also before a program is started,
// which occupies a processor until that program is loaded.
func ExpectWork() {
	processors.Lock()
	defer processors.Unlock()
	if processors.busy = time.Now(); processors.single {
		runtime.SetDefaultGOMAXPROCS()
		processors.single = false
	}
}
