package health

import (
	"strconv"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

func TestRotaIsCheapAndFair(t *testing.T) {
	listed := []identity{{name: "rare", kind: "b"}}
	for i := range 15 {
		listed = append(listed, identity{name: strconv.Itoa(i), kind: "a"})
	}
	var r rota
	now, harm := time.Unix(1, 0), 0
	// pass lets time go by, in which the databases of kind a have that harm, and counts the visits.
	pass := func(d time.Duration) (all, rare int) {
		for end := now.Add(d); now.Before(end); now = now.Add(pace.PollSlow) {
			r.replace(listed)
			for db := r.next(now); db != nil; db = r.ofNewKind() {
				if all, db.visited = all+1, now; db.kind == "b" {
					rare++
				} else {
					r.note(db, finding{harm: harm})
				}
			}
		}
		return all, rare
	}
	harmed := func() (n int) {
		for _, db := range r.all {
			n += db.harm
		}
		return n
	}
	if all, rare := pass(pace.PollSlow); all != 2 || rare != 1 {
		t.Errorf("the first round has %d visits, want one for each kind", all)
	}
	pass(time.Minute)
	if all, rare := pass(100 * visitEvery); all != 100 || rare != 50 {
		t.Errorf("an idle node makes %d visits, %d of them to the rare kind", all, rare)
	}
	harm = 1
	if pass(2*visitEvery + 16*pace.PollSlow); harmed() != 15 {
		t.Errorf("%d databases are known to have harm", harmed())
	}
	if all, _ := pass(100 * visitEvery); all > 200 {
		t.Errorf("%d visits while the harm lasts", all)
	}
	harm = 0
	if pass(visitEvery + 16*pace.PollSlow); harmed() != 0 {
		t.Errorf("%d databases still have harm", harmed())
	}
}
