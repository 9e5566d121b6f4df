package health

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestReplicaThatLacksWALCountsOnlyItsArrival(t *testing.T) {
	var w arrivalWatch
	for i, c := range []struct {
		event             string
		epoch             protocol.Epoch
		offered, received protocol.LSN
		silent            time.Duration
		since             int64 // the number of an event
	}{
		{"WAL arrives", 2, 100, 100, 0, 1},
		{"the primary is idle", 2, 100, 100, 0, 2},
		{"a part of the new WAL arrives", 2, 300, 200, 0, 3},
		{"the primary reports that part late", 2, 300, 200, 0, 3},
		{"a relayed stream logs in, and stalls", 2, 0, 200, 0, 3},
		{"it brings more", 2, 0, 250, 0, 6},
		{"the server does not answer", 2, 0, 0, 0, 7},
		{"it still does not", 2, 0, 0, 0, 8},
		{"it answers", 2, 0, 250, 0, 9},
		{"the next primary has less WAL, and is idle", 3, 0, 250, 0, 10},
		{"the receiver owes a report", 3, 0, 250, time.Second, 10},
	} {
		now := time.Unix(int64(i+1), 0)
		w.note(now, c.received)
		got := w.fed(now, decide.Progress{Open: true, Epoch: c.epoch, Offered: c.offered, Silent: c.silent, Fed: now})
		if got.Unix() != c.since {
			t.Errorf("%s: last fed at event %d, want %d", c.event, got.Unix(), c.since)
		}
	}
}

func TestOnlyMoreWALCountsAsArrival(t *testing.T) {
	var w arrivalWatch
	for _, c := range []struct {
		event    string
		received protocol.LSN
		want     bool
	}{
		{"the first answer", 100, false},
		{"more WAL", 200, true},
		{"the same", 200, false},
		{"no answer", 0, false},
		{"the same again", 200, false},
		{"a restarted server begins at the start of a file", 50, false},
	} {
		if got := w.note(time.Now(), c.received); got != c.want {
			t.Errorf("%s: %t, want %t", c.event, got, c.want)
		}
	}
}
