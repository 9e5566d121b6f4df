package sim

import (
	"fmt"
	"testing"
	"time"
)

// In the layouts far and regions, a commit on node 3 takes much longer than on the others.
//
//test:long
func TestFirstPrimaryIsNear(t *testing.T) {
	for seed := range max(fewer(8), 2) {
		name := []string{"far", "regions"}[seed%2]
		r := runText(t, fmt.Sprintf("nodes=3 seed=%d layout=%s timeout=2s safety; 0s far 0s 25s", seed, name),
			Options{Think: time.Second})
		if all := r.Service.promotions(0, 25*time.Second); len(all) != 1 || all[0].Node == 3 {
			t.Errorf("the primaries are %v\n%s", all, r.Command)
		}
	}
}

// The queues of a bulk load make every primary look far, and a busy machine makes any node look so.
//
//test:long
func TestLoadMovesNoPrimary(t *testing.T) {
	for _, name := range []string{"thin", "busy"} {
		r := runText(t, fmt.Sprintf("nodes=3 seed=1 layout=%s timeout=3s safety; 0s bulk 70s", name),
			Options{Think: time.Second})
		if all := r.Service.promotions(0, 70*time.Second); len(all) != 1 {
			t.Errorf("the primaries are %v\n%s", all, r.Command)
		}
	}
}
