package health

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestQuorumAdvancesWhileItCatchesUp(t *testing.T) {
	var w advanceWatch
	q := protocol.WriteQuorum{Nodes: []protocol.NodeID{1, 2, 3, 4}, Copies: 3}
	for i, c := range []struct {
		event         string
		second, third protocol.LSN // flushed, of 100; 0: no sender
		since         int64        // the event, from 1
	}{
		{"one replica connects", 10, 0, 0},
		{"the other one connects", 10, 50, 1},
		{"the first one advances", 20, 50, 2},
		{"both advance", 30, 70, 4},
		{"one is gone", 40, 0, 4},
		{"it gets its last file again", 50, 60, 6},
		{"it begins once more", 55, 58, 6},
		{"it gets as far as before", 60, 70, 6},
		{"it has all WAL", 70, 100, 9},
		{"the one that is behind advances", 80, 100, 10},
	} {
		all := session.Senders{{Member: 1, Flushed: 100}, {Member: 2, Flushed: c.second},
			{Member: 3, Written: c.third, Flushed: c.third}, {Flushed: protocol.LSN(i + 1)}}
		if got := max(w.observe(time.Unix(int64(i+1), 0), q, all).Unix(), 0); got != c.since {
			t.Errorf("%s: a quorum has advanced since event %d, want %d", c.event, got, c.since)
		}
	}
}

func TestStandstillIsAFaultAfterItsRoundTrips(t *testing.T) {
	const far = pace.Distance(300 * time.Millisecond)
	held := data.Holding{State: data.HasData}
	for fault, now := range map[string]role.Standing{faultNoQuorum: {Primacy: &role.Primacy{}}, FaultNoWAL: {}} {
		for v, want := range map[*Vitals]string{
			{ready: true, still: 2 * time.Second}:                           fault,
			{ready: true, still: 2 * time.Second, distance: far}:            fault, // a near node, after lost packets
			{ready: true, still: 5 * time.Second, distance: far, path: far}: "",
			{ready: true, still: 7 * time.Second, distance: far, path: far}: fault,
		} {
			if got := diagnose(now, held, *v); got != want {
				t.Errorf("after %v at %v: %q, want %q", v.still, time.Duration(v.path), got, want)
			}
		}
	}
}

func TestPrimaryBehindAQueueStaysForItsRoundTrips(t *testing.T) {
	for still, want := range map[time.Duration]bool{5 * time.Second: false, 7 * time.Second: true} {
		v := Vitals{still: still, distance: pace.Distance(300 * time.Millisecond)}
		if got := cannotCommit(faultNoQuorum, v); got != want {
			t.Errorf("after %v: %t, want %t", still, got, want)
		}
	}
}
