package consensus

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/aiondb/aiondb-ha/failover"
)

// keyLocks orders the writes of each key. Plain writes share the lock of a key; a
// conditional write has it alone. The lock is granted in order of arrival, so neither kind
// starves the other. Its size is bounded by the writes in progress. The zero value is
// ready. It is safe for concurrent use.
type keyLocks struct {
	mu   sync.Mutex
	keys map[string]*keyLock // those that are held
}

type keyLock struct {
	shared    int // holders; 0 while exclusive
	exclusive bool
	queue     []*keyWaiter
}

type keyWaiter struct {
	exclusive bool
	granted   chan struct{} // closed by advanceLocked
}

// lock takes the lock of a key and returns a function that releases it, which may be called
// more than once. The error wraps failover.ErrNoQuorum or failover.ErrClosed: the lock is
// not held, and nothing was done.
func (l *keyLocks) lock(ctx context.Context, done <-chan struct{}, key string, exclusive bool) (
	release func(), err error) {
	w := &keyWaiter{exclusive: exclusive, granted: make(chan struct{})}
	release = sync.OnceFunc(func() { l.release(key, exclusive) })
	l.mu.Lock()
	k := l.keys[key]
	if k == nil {
		if l.keys == nil {
			l.keys = map[string]*keyLock{}
		}
		k = &keyLock{}
		l.keys[key] = k
	}
	k.queue = append(k.queue, w)
	k.advance()
	l.mu.Unlock()
	select {
	case <-w.granted:
		return release, nil
	default:
	}
	select {
	case <-w.granted:
		return release, nil
	case <-done:
		err = failover.ErrClosed
	case <-ctx.Done():
		err = fmt.Errorf("%w: the outcome of an earlier write of the key is not known yet, nothing was done: %w",
			unanswered(ctx), context.Cause(ctx))
	}
	l.mu.Lock()
	at := slices.Index(k.queue, w)
	if at >= 0 {
		k.queue = slices.Delete(k.queue, at, at+1)
		k.advance() // the waiters behind it may have waited only for this one
	}
	l.mu.Unlock()
	if at < 0 {
		release() // the lock was granted meanwhile
	}
	return nil, err
}

// share takes the shared locks of several keys, and returns a function that releases them. keys must
// ascend: two callers could otherwise wait for each other, behind conditional writes.
func (l *keyLocks) share(ctx context.Context, done <-chan struct{}, keys []string) (release func(), err error) {
	if len(keys) == 1 {
		return l.lock(ctx, done, keys[0], false)
	}
	held := make([]func(), 0, len(keys))
	release = func() {
		for _, release := range held {
			release()
		}
	}
	for _, key := range keys {
		one, err := l.lock(ctx, done, key, false)
		if err != nil {
			release()
			return nil, err
		}
		held = append(held, one)
	}
	return release, nil
}

func (l *keyLocks) release(key string, exclusive bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.keys[key]
	if exclusive {
		k.exclusive = false
	} else {
		k.shared--
	}
	k.advance()
	if !k.exclusive && k.shared == 0 { // in this state nobody waits
		delete(l.keys, key)
	}
}

// advance grants the lock to as many waiters as possible, in order.
func (k *keyLock) advance() {
	for len(k.queue) > 0 {
		w := k.queue[0]
		if k.exclusive || w.exclusive && k.shared > 0 {
			return
		}
		if k.exclusive = w.exclusive; !w.exclusive {
			k.shared++
		}
		k.queue[0] = nil
		k.queue = k.queue[1:]
		close(w.granted)
	}
}
