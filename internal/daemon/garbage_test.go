package daemon

import (
	"runtime/debug"
	"testing"
	"time"
)

func TestGarbageFor(t *testing.T) {
	const all = maxGarbage
	for live, want := range map[uint64]int{0: 100, all / 4: 100, all: 100, 2 * all: 50, 4 * all: 25, 9 * all: 20} {
		if got := garbageFor(live); got != want {
			t.Errorf("%d MiB of data: %d %% of garbage, want %d", live>>20, got, want)
		}
	}
}

// The limit follows the size of the data.
func TestBoundGarbage(t *testing.T) {
	percent := func() int {
		now := debug.SetGCPercent(usualGarbage)
		debug.SetGCPercent(now)
		return now
	}
	before := percent()
	defer debug.SetGCPercent(before)
	again(&collected{percent: -1})
	data := make([]byte, 8*maxGarbage)
	for end := time.Now().Add(10 * time.Second); percent() != leastGarbage; {
		debug.FreeOSMemory() // collects
		if time.Now().After(end) {
			t.Fatalf("with %d MiB of data, there may be %d %% of garbage", len(data)>>20, percent())
		}
	}
	data[0] = 1
}
