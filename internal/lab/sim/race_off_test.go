//go:build !race

package sim

import "testing"

const raced = false

func withoutRaceDetector(*testing.T) {}
