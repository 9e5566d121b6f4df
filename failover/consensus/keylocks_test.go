package consensus

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
)

func TestKeyLocksAreGivenInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l keyLocks
		var mu sync.Mutex // synchronizes for the race detector
		var order []string
		var held []func()
		take := func(name string, exclusive bool) {
			go func() {
				release, err := l.lock(t.Context(), nil, "k", exclusive)
				if err != nil {
					t.Error(err)
				}
				mu.Lock()
				defer mu.Unlock()
				order = append(order, name)
				held = append(held, release)
			}()
			synctest.Wait()
		}
		expect := func(want string) {
			t.Helper()
			if got := fmt.Sprint(order); got != want {
				t.Fatalf("held by %s, want %s", got, want)
			}
		}
		free := func() {
			release := held[0]
			held = held[1:]
			release()
			release() // has no effect
			synctest.Wait()
		}
		take("a", false)
		take("b", false) // plain writes share
		take("C", true)
		take("d", false) // must wait for C, although it could share with a and b
		take("e", false)
		take("F", true)
		expect("[a b]")
		free()
		expect("[a b]")
		free()
		expect("[a b C]")
		free()
		synctest.Wait()
		if len(order) != 5 || order[4] == "F" {
			t.Fatalf("held by %v after C", order)
		}
		free()
		free()
		if len(order) != 6 || order[5] != "F" {
			t.Fatalf("granted in the order %v", order)
		}
		if release, err := l.lock(t.Context(), nil, "other", true); err != nil {
			t.Fatal("another key waits")
		} else {
			release()
		}
		free()
		if len(l.keys) != 0 {
			t.Errorf("%d keys remain although nobody holds or wants them", len(l.keys))
		}
	})
}

// A waiter that gives up gets no lock and delays nobody.
func TestKeyLocksOfThoseWhoLeave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l keyLocks
		first, err := l.lock(t.Context(), nil, "k", false)
		if err != nil {
			t.Fatal(err)
		}
		left := make(chan error, 2)
		ctx, cancel := context.WithCancel(t.Context())
		go func() { _, err := l.lock(ctx, nil, "k", true); left <- err }()
		synctest.Wait()
		behind := make(chan func(), 1)
		go func() { release, _ := l.lock(t.Context(), nil, "k", false); behind <- release }()
		synctest.Wait()
		cancel()
		if err := <-left; errors.Is(err, failover.ErrNoQuorum) || !errors.Is(err, context.Canceled) {
			t.Errorf("the waiter that gave up got %v", err)
		}
		second := <-behind // waited only for the one that gave up
		done := make(chan struct{})
		go func() { _, err := l.lock(t.Context(), done, "k", true); left <- err }()
		synctest.Wait()
		close(done)
		if err := <-left; !errors.Is(err, failover.ErrClosed) {
			t.Errorf("at the end: %v", err)
		}
		first()
		second()
		if len(l.keys) != 0 {
			t.Errorf("%d keys remain although nobody holds or wants them", len(l.keys))
		}
	})
}

// In any order of arrivals and departures, an exclusive holder is alone, every waiter gets
// the lock, and nothing is left in the end.
func TestKeyLocksUnderStress(t *testing.T) {
	var l keyLocks
	var all sync.WaitGroup
	state := map[string]*struct {
		mu             sync.Mutex
		plain, special int
	}{"a": {}, "b": {}}
	for n := range 16 {
		all.Go(func() {
			random := rand.New(rand.NewPCG(1, uint64(n)))
			for range 400 {
				key := []string{"a", "b"}[random.IntN(2)]
				exclusive := random.IntN(2) == 0
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				if random.IntN(4) == 0 {
					cancel()
				}
				release, err := l.lock(ctx, nil, key, exclusive)
				if err == nil {
					s := state[key]
					s.mu.Lock()
					if s.special > 0 || exclusive && s.plain > 0 {
						t.Errorf("%s: %d exclusive and %d shared holders, then another (exclusive: %v)",
							key, s.special, s.plain, exclusive)
					}
					count := &s.plain
					if exclusive {
						count = &s.special
					}
					*count++
					s.mu.Unlock()
					runtime.Gosched()
					s.mu.Lock()
					*count--
					s.mu.Unlock()
					release()
				} else if ctx.Err() != context.Canceled { //nolint:errorlint // as package context gives it
					t.Errorf("timed out waiting: %v", err)
				}
				cancel()
			}
		})
	}
	all.Wait()
	if len(l.keys) != 0 {
		t.Errorf("%d keys remain although nobody holds or wants them", len(l.keys))
	}
}
