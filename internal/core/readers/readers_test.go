package readers

import (
	"context"
	"iter"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/protocol"
)

// readableDB is a replica that takes a millisecond to say what its position was at the start of that time.
type readableDB struct {
	failover.Witness
	lsn, readings atomic.Uint64
	vacate        failover.Vacate
}

func (db *readableDB) UseVacate(vacate failover.Vacate) { db.vacate = vacate }

func (db *readableDB) Visible(context.Context) (failover.Visibility, error) {
	db.readings.Add(1)
	at := protocol.Position{Timeline: 1, LSN: protocol.LSN(db.lsn.Load())}
	<-time.After(time.Millisecond)
	return failover.Visibility{Position: at}, nil
}

func TestReadersShareOnlyALaterReading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := new(readableDB)
		readers := New(db, 0)
		var callers sync.WaitGroup
		callers.Go(func() { readers.Await(t.Context(), protocol.Position{}) })
		synctest.Wait()
		db.lsn.Store(5)
		for range 50 {
			callers.Go(func() {
				if got := readers.Await(t.Context(), protocol.Position{}); got.Position.LSN != 5 {
					t.Errorf("got %v, which was read before the call", got.Position)
				}
			})
		}
		if callers.Wait(); db.readings.Load() != 2 {
			t.Errorf("%d readings", db.readings.Load())
		}
	})
}

func TestReadersWaitBrieflyForTheReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, until := new(readableDB), protocol.Position{Timeline: 1, LSN: 9}
		readers, began := New(db, 0), time.Now()
		if got := readers.Await(t.Context(), until); got.Position.LSN != 0 || time.Since(began) > 2*replayWait {
			t.Errorf("got %v after %v", got.Position, time.Since(began))
		}
		time.AfterFunc(replayWait/2, func() { db.lsn.Store(9) })
		if got := readers.Await(t.Context(), until); got.Position != until {
			t.Errorf("got %v", got.Position)
		}
	})
}

func TestPlannedStopWaitsForTheProxiesThatWatchedBefore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := new(readableDB)
		readers := New(db, time.Minute)
		watch := func(parks bool) (next func() State, stop func()) {
			pull, stop := iter.Pull(readers.Watch(t.Context(), parks))
			t.Cleanup(stop)
			return func() State { s, _ := pull(); return s }, stop
		}
		proxy, park := watch(true)
		observer, _ := watch(false)
		if proxy().Leaving || observer().Leaving {
			t.Fatal("it is leaving at the start")
		}
		began, reopen := time.Now(), make(chan func(), 1)
		go func() { reopen <- db.vacate(t.Context()) }()
		if s := proxy(); !s.Leaving || !s.Awaited || time.Since(began) >= readsEvery {
			t.Fatalf("the proxy has got %+v after %v", s, time.Since(began))
		}
		late, _ := watch(true)
		for _, s := range []State{observer(), late()} {
			if !s.Leaving || s.Awaited || len(reopen) > 0 {
				t.Fatalf("got %+v, or the stop has not waited", s)
			}
		}
		park()
		if (<-reopen)(); late().Leaving || time.Since(began) > time.Second {
			t.Errorf("it is still leaving after %v", time.Since(began))
		}
		began = time.Now()
		if readers.Close(true); time.Since(began) != time.Minute || !late().Leaving {
			t.Errorf("Close has waited %v for a proxy that does not answer", time.Since(began))
		}
	})
}
