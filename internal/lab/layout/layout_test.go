package layout

import (
	"strings"
	"testing"
	"time"
)

func TestNodesTakeTheSitesInTurn(t *testing.T) {
	regions, err := Named("regions")
	if err != nil {
		t.Fatal(err)
	}
	want := map[[2]int]time.Duration{{1, 2}: 30, {1, 3}: 70, {2, 3}: 150, {1, 4}: 0, {4, 5}: 30, {5, 6}: 150}
	for nodes, ms := range want {
		there, back := regions.Link(nodes[0], nodes[1]), regions.Link(nodes[1], nodes[0])
		if there != back || there.Delay+back.Delay != ms*time.Millisecond {
			t.Errorf("nodes %v: %+v and %+v, want a round trip of %d ms", nodes, there, back, ms)
		}
	}
	if got := regions.RoundTrip(); got != 150*time.Millisecond {
		t.Errorf("the longest round trip is %v", got)
	}
}

func TestUnknownNameListsTheLayouts(t *testing.T) {
	if _, err := Named("moon"); err == nil || !strings.Contains(err.Error(), "zones, regions") {
		t.Errorf("got %v", err)
	}
}
