package stream

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/protocol"
)

// turnGiver returns the usher of a busy primary of epoch 3. Its replicas are a look behind, and all their senders work.
func turnGiver() *Usher {
	var end protocol.LSN = 1
	return OpenUsher(nil, Host{Observe: func(_ context.Context, epoch protocol.Epoch) (decide.TurnState, Names) {
		end++
		return decide.TurnState{Serving: epoch == 3, Quorum: everybody, Wanted: end,
			Flushed: func(protocol.NodeID) protocol.LSN { return end - 1 }, Works: func(string) bool { return true }}, Names{"s"}
	}})
}

func askOf(t *testing.T, u *Usher, purpose decide.Purpose, id protocol.NodeID, epoch protocol.Epoch) error {
	node, usher := net.Pipe()
	go func() {
		hello, _ := pgwire.ReadStartup(usher)
		u.serveTurn(t.Context(), usher, hello, func() bool { return false })
	}()
	_, err := AskTurn(t.Context(), node, purpose, id, epoch, u.host.Distances.To())
	return err
}

func TestOneTurnForAllPurposes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := turnGiver()
		if askOf(t, u, decide.Spare, 2, 2) == nil || askOf(t, u, decide.Move, 4, 3) == nil {
			t.Error("a replica of another epoch gets the turn, or one outside the quorum moves")
		}
		if err := askOf(t, u, decide.Spare, 2, 3); err != nil {
			t.Fatal(err)
		}
		for _, purpose := range []decide.Purpose{decide.Move, decide.Spare, decide.Insist} {
			if err := askOf(t, u, purpose, 3, 3); !errors.Is(err, decide.ErrNotItsTurn) {
				t.Errorf("%s while node 2 has the turn: %v", purpose, err)
			}
		}
		if _, err := u.seat(t.Context(), NodeName(2), &seat{}); err != nil {
			t.Fatal(err)
		}
		if err := askOf(t, u, decide.Insist, 3, 3); err != nil {
			t.Errorf("node 2 is back: %v", err)
		}
	})
}

func TestHandoverWaitsForATurnUntilItsTimeIsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := turnGiver()
		if err := askOf(t, u, decide.Insist, 2, 3); err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			to   protocol.NodeID
			want time.Duration
		}{{3, 0}, {2, turnLength(pace.Near)}, {2, 0}} {
			began := time.Now()
			if u.AwaitHandover(t.Context(), 3, c.to); time.Since(began).Round(time.Second) != c.want {
				t.Errorf("a handover to node %d waits for %v, want %v", c.to, time.Since(began), c.want)
			}
		}
	})
}

// A shutdown waits until a far replica has its last WAL file again, so clients had better go on meanwhile.
func TestHandoverWaitsForAnyFarTurnWhileItHasTime(t *testing.T) {
	waits := map[time.Duration]time.Duration{time.Hour: turnLength(farAway), 8 * time.Second: 4 * time.Second}
	for limit, want := range waits {
		synctest.Test(t, func(t *testing.T) {
			u := turnGiver()
			u.host.Distances = farDistances()
			if err := askOf(t, u, decide.Insist, 2, 3); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			began := time.Now()
			if u.AwaitHandover(ctx, 3, 3); time.Since(began).Round(100*time.Millisecond) != want {
				t.Errorf("a handover that has %v waits for %v, want %v", limit, time.Since(began), want)
			}
		})
	}
}

// A node of f8a7d93c waits for 1.5 s, and a handover must not wait for a turn that nobody takes.
func TestUsherAnswersInTime(t *testing.T) {
	for _, d := range []pace.Distance{pace.Near, pace.Distance(300 * time.Millisecond)} {
		if askPatience(d) > turnLength(d)/4 {
			t.Errorf("the usher looks for %v, and a replica waits for %v", askPatience(d), turnLength(d))
		}
	}
}
