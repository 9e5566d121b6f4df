//go:build race

package sim

import "testing"

// raced reports whether the race detector is on, which makes the simulator several times
// slower.
const raced = true

// withoutRaceDetector skips a test with hundreds of simulations. TestFailovers runs the same code
// with the race detector.
func withoutRaceDetector(t *testing.T) {
	t.Helper()
	t.Skip("takes minutes: run it without the race detector")
}
