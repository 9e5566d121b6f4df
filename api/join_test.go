package api_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
)

// slow answers each request of next a second after its arrival, and counts them.
func slow(next http.Handler, requests *atomic.Int64) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		time.Sleep(time.Second) // virtual
		next.ServeHTTP(w, r)
	})
}

// Calls at the same time share requests, and each has its own result.
func TestCallsShareRequests(t *testing.T) {
	n := fakenode.New()
	var requests atomic.Int64
	inVirtualTime(t, func(t *testing.T, c *api.Client) {
		if _, err := c.Put(t.Context(), "there", nil); err != nil {
			t.Fatal(err)
		}
		requests.Store(0)
		const writers = 100
		var all sync.WaitGroup
		for i := range writers {
			all.Go(func() {
				if i%10 == 0 {
					var refused *api.Error
					_, err := c.Put(t.Context(), "there", []byte("x"), api.IfRevision(0))
					if !errors.As(err, &refused) || refused.Code != api.CodeRevision || *refused.Revision != 1 ||
						refused.Status != http.StatusConflict {
						t.Errorf("a write that depends on the revision: %v", err)
					}
					return
				}
				key, value := fmt.Sprintf("k\xff%d", i), []byte{0xfe, byte(i)}
				if i%2 == 0 {
					key, value = fmt.Sprintf("k<%d", i), fmt.Append(nil, "\x00<", i)
				}
				if result, err := c.Put(t.Context(), key, value); err != nil || !result.Changed {
					t.Errorf("write %d: %+v, %v", i, result, err)
				}
				got, err := c.Get(t.Context(), key)
				if err != nil || string(got.Value) != string(value) || got.Revision == 0 || got.Index < got.Revision {
					t.Errorf("%q is %+v, %v; want %q", key, got, err, value)
				}
				var none *api.Error
				if _, err = c.Get(t.Context(), key+"?"); !errors.As(err, &none) || none.Code != api.CodeNotFound {
					t.Errorf("a missing key: %v", err)
				}
			})
		}
		all.Wait()
		// The writes, the reads, and the reads of missing keys: two alone each time, and the others in one or two
		// requests, because they do not all begin at the same time.
		if got := requests.Load(); got < 9 || got > 15 {
			t.Errorf("%d requests for %d writes and twice as many reads", got, writers)
		}
	}, slow(handler(n), &requests))
}

// A caller can give up: before its write is sent the outcome is certain, afterwards it is not.
func TestGivingUpASharedWrite(t *testing.T) {
	n := fakenode.New()
	var requests atomic.Int64
	inVirtualTime(t, func(t *testing.T, c *api.Client) {
		var all sync.WaitGroup
		put := func(key string, patience time.Duration, check func(error) bool) {
			all.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), patience)
				defer cancel()
				if _, err := c.Put(ctx, key, nil); !check(err) {
					t.Errorf("%s: %v", key, err)
				}
			})
			synctest.Wait()
		}
		succeeds := func(err error) bool { return err == nil }
		put("first", time.Minute, succeeds)
		put("second", time.Minute, succeeds)
		put("waits", time.Second/2, func(err error) bool { return err != nil && !errors.Is(err, api.ErrOutcomeUnknown) })
		put("is sent", 3*time.Second/2, func(err error) bool { return errors.Is(err, api.ErrOutcomeUnknown) })
		put("stays", time.Minute, succeeds)
		all.Wait()
	}, slow(handler(n), &requests))
	var keys []string
	for _, c := range n.Proposed {
		keys = append(keys, string(c.(command.KvWrite).Key))
	}
	if all := strings.Join(keys, " "); len(keys) != 4 || strings.Contains(all, "waits") {
		t.Errorf("written: %s", all)
	}
}

// If the leader changes, writes that shared a request go to the new leader.
func TestSharedWritesFollowTheLeader(t *testing.T) {
	old, leader := fakenode.New(), fakenode.New()
	old.Err = failover.ErrNotLeader
	var requests atomic.Int64
	inVirtualTime(t, func(t *testing.T, c *api.Client) {
		var all sync.WaitGroup
		for i := range 10 {
			all.Go(func() {
				if _, err := c.Put(t.Context(), fmt.Sprint(i), nil); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
	}, slow(handler(old), &requests), handler(leader))
	if len(leader.Proposed) != 10 {
		t.Errorf("%d of 10 writes are at the new leader", len(leader.Proposed))
	}
}
