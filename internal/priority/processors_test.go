package priority

import (
	"context"
	"runtime"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

func TestOnlyAnIdleProcessHasOneProcessor(t *testing.T) {
	runtime.SetDefaultGOMAXPROCS()
	all := runtime.GOMAXPROCS(0)
	synctest.Test(t, func(t *testing.T) {
		var used atomic.Int64
		ctx, cancel := context.WithCancel(t.Context())
		go economize(ctx, 1, func() time.Duration { return time.Duration(used.Load()) })
		expect := func(when string, after time.Duration, want int) {
			time.Sleep(after)
			if synctest.Wait(); runtime.GOMAXPROCS(0) != want {
				t.Errorf("%s: %d processors, want %d", when, runtime.GOMAXPROCS(0), want)
			}
		}
		expect("at the start", idleAfter/2, all)
		expect("idle", idleAfter, 1)
		used.Add(int64(pace.Poll / 2))
		expect("busy", pace.Poll, all)
		expect("idle again", 2*idleAfter, 1)
		ExpectWork()
		expect("before announced work", 0, all)
		syscall.ForkLock.Lock()
		expect("while a program starts", 2*idleAfter, all)
		syscall.ForkLock.Unlock()
		expect("after that", pace.Poll, 1)
		cancel()
		expect("at the end", 0, all)
	})
}
