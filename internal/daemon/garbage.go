package daemon

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

const (
	// maxGarbage bounds the memory that a node uses for garbage. Go's default would be as much as for
	// the data, and a restoration then takes several times the size of the state.
	maxGarbage = 96 << 20
	// usualGarbage is Go's default: as much garbage as data, in percent.
	usualGarbage = 100
	// leastGarbage keeps a node with a huge state from collecting all the time.
	leastGarbage = 20
)

// boundGarbage adapts the garbage collector to the size of the state after each collection, unless the
// environment has GOGC.
func boundGarbage() {
	if _, set := os.LookupEnv("GOGC"); !set {
		again(&collected{percent: usualGarbage})
	}
}

// collected becomes garbage itself, so that each collection finalizes it.
type collected struct {
	percent int
	_       [2]uint64 // Go joins small objects, and may never collect one by itself
}

func again(c *collected) { runtime.SetFinalizer(c, (*collected).adapt) }

func (c *collected) adapt() {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	if live[0].Value.Kind() != metrics.KindUint64 {
		return // this version of Go does not have it
	}
	if percent := garbageFor(live[0].Value.Uint64()); percent != c.percent {
		debug.SetGCPercent(percent)
		c.percent = percent
	}
	again(c)
}

// garbageFor returns how much garbage there may be, in percent of the live data.
func garbageFor(live uint64) int {
	return int(min(usualGarbage, max(leastGarbage, maxGarbage*100/max(live, 1))))
}
