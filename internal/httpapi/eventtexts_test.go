package httpapi

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/failover"
)

type flushCounter struct {
	*httptest.ResponseRecorder
	flushes int
}

func (c *flushCounter) Flush() { c.flushes++ }

// The journal moves on by more than the kept texts, and each replay must still have its own events.
func TestReplayOfAFullJournalIsCheap(t *testing.T) {
	s := &service{boot: "b"}
	for _, first := range []uint64{1, 100, 2 * keptTexts} {
		var journal []failover.Record
		var want strings.Builder
		for seq := first; seq < first+keptTexts; seq++ {
			journal = append(journal, records(seq)...)
			text, _ := new(eventTexts).of("b", records(seq)[0])
			if !strings.HasPrefix(text, fmt.Sprintf("id: b-%d\ndata: {", seq)) {
				t.Fatal(text)
			}
			want.WriteString(text)
		}
		var w *flushCounter
		allocations := testing.AllocsPerRun(1, func() { // runs twice, and counts the second run
			w = &flushCounter{ResponseRecorder: httptest.NewRecorder()}
			if err := s.send(newEventWriter(w), journal...); err != nil {
				t.Fatal(err)
			}
		})
		if w.Body.String() != want.String() {
			t.Errorf("the replay from event %d on has other events", first)
		}
		if w.flushes > keptTexts/50 || allocations > keptTexts/10 || len(s.texts.bySeq) > keptTexts {
			t.Errorf("%d writes, %v allocations, %d kept texts", w.flushes, allocations, len(s.texts.bySeq))
		}
	}
}
