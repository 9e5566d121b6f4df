package replay

import (
	"context"
	crand "crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"iter"
	rand1 "math/rand"
	"math/rand/v2"
	"sync"
	"syscall"
	"testing"
	"time"
)

var garbage []byte

// toy returns a hash over everything that 20 goroutines see. The noise uses real time, system calls
// and memory, and must not change the hash.
func toy(t *testing.T, seed uint64, noise bool) string {
	var mu, slow sync.Mutex
	h := sha256.New()
	see := func(a ...any) {
		mu.Lock()
		defer mu.Unlock()
		fmt.Fprintln(h, time.Now().UnixNano(), a)
	}
	pool := sync.Pool{New: func() any { return new([64]byte) }}
	Test(t, seed, func(*testing.T) {
		var wg sync.WaitGroup
		ctx, cancel := context.WithCancel(context.Background())
		a, b, echo := make(chan int, 4), make(chan int, 4), make(chan int)
		go func() {
			for range echo {
			}
		}()
		for id := range 20 {
			child, stop := context.WithCancel(ctx) // more than 8 in a map with pointers as keys
			context.AfterFunc(child, func() { see(id, "after") })
			wg.Go(func() {
				defer stop()
				for i := range 30 {
					time.Sleep(time.Duration(rand.IntN(2)) * time.Millisecond)
					select {
					case a <- id:
					case b <- id:
					case v := <-a:
						see(id, "a", v)
					case v := <-b:
						see(id, "b", v)
					}
					select { // adds the timers in the order of their addresses
					case <-time.After(time.Millisecond):
						see(id, "first")
					case <-time.After(time.Millisecond):
						see(id, "second")
					}
					slow.Lock()
					echo <- id
					if noise && i%10 == 0 {
						garbage = make([]byte, 4<<20)
						pause := syscall.NsecToTimeval(int64(id%8/7*25+1) * 1e6)
						syscall.Select(0, nil, nil, nil, &pause) // sleeps in real time, also on macOS
					}
					see(id, "locked")
					slow.Unlock()
					m := map[string]int{}
					for k := range i {
						m[fmt.Sprint(k)] = k
					}
					for k := range m {
						see(k)
					}
					raw, _ := json.Marshal(struct{ A, B int }{id, rand1.Intn(100)})
					pool.Put(pool.Get())
					time.AfterFunc(time.Millisecond, func() { see(id, string(raw), crand.Text()) })
				}
				next, end := iter.Pull(func(yield func(int) bool) { time.Sleep(time.Millisecond); yield(id) })
				see(next())
				end()
				<-child.Done()
				see(id, "done")
			})
		}
		time.Sleep(time.Second)
		cancel()
		wg.Wait()
		close(echo)
	})
	return fmt.Sprintf("%.8x", h.Sum(nil))
}

// A seed determines a run whatever happens in real time, and each seed gives another run.
func TestSeedDeterminesTheBubble(t *testing.T) {
	if !Exact {
		t.Skip("needs the overlay: run it with tools/replay")
	}
	seen := map[string]bool{}
	for seed := range uint64(2) {
		quiet, noisy := toy(t, seed, false), toy(t, seed, true)
		if t.Log(seed, quiet); quiet != noisy || seen[quiet] {
			t.Errorf("seed %d: %s, with noise %s; another seed had it: %v", seed, quiet, noisy, seen[quiet])
		}
		seen[quiet] = true
	}
}
