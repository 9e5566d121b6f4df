package life

import (
	"reflect"
	"testing"
)

func TestPlansKeepTheirRules(t *testing.T) {
	for seed := range uint64(1000) {
		p, counts, total := Draw(seed), map[Kind]int{}, 0
		for _, r := range p.Rounds {
			for _, o := range r.Operations {
				counts[o.Kind]++
				total++
			}
			if r.has(Lose) && r.has(Disaster) {
				t.Errorf("seed %d has two losses at once: %v", seed, r)
			}
		}
		if total-counts[TakeBackup] < MinOperations || counts[Upgrade] > 1 || !reflect.DeepEqual(p, Draw(seed)) {
			t.Errorf("seed %d is too short, upgrades twice, or does not repeat: %v", seed, p)
		}
	}
}

func TestThirtySeedsMeetEachOperationInEachCondition(t *testing.T) {
	met := map[[2]any]bool{}
	for seed := range uint64(30) {
		p := Draw(seed + 1)
		for _, r := range p.Rounds {
			for _, o := range r.Operations {
				for _, condition := range []any{r.Archive, p.WriteOnce, len(r.Operations)} {
					met[[2]any{o.Kind, condition}] = true
				}
			}
		}
	}
	for _, k := range kinds {
		for _, condition := range []any{Up, Slow, Down, true, false, 1, 2} {
			if !met[[2]any{k, condition}] {
				t.Errorf("%s never meets %v", k, condition)
			}
		}
	}
}
