package freeport

import (
	"testing"
)

func TestPortsAreApart(t *testing.T) {
	seen := map[int]bool{}
	for range 4 {
		set, err := Choose(21)
		if err != nil {
			t.Fatal(err)
		}
		defer set.Close()
		for _, p := range set.Ports {
			if seen[p] {
				t.Errorf("port %d was given twice", p)
			}
			if p < lowestPort || p >= max(ephemeralLow(), ephemeralFrom) {
				t.Errorf("port %d is out of range", p)
			}
			seen[p] = true
		}
	}
}

func TestReservationWithoutAbstractSockets(t *testing.T) {
	for range 2 {
		held, err := reserveInProcess(1)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := reserveInProcess(1); err == nil {
			t.Error("a port was reserved twice")
		}
		_ = held.Close()
	}
}
