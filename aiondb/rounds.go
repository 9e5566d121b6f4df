package aiondb

import "sync"

// rounds runs one round at a time. Callers that arrive during a round share the next one.
type rounds struct {
	run func() error

	mu      sync.Mutex
	running bool
	next    *outcome // nil if nobody waits
	failed  error    // no round follows one that has failed
}

type outcome struct {
	done chan struct{}
	err  error
}

// await returns the result of a round that began after the call.
func (r *rounds) await() error {
	r.mu.Lock()
	if !r.running {
		r.running = true
		r.mu.Unlock()
		return r.lead() // without a switch of goroutines, which costs more than an empty round
	}
	if r.next == nil {
		r.next = &outcome{done: make(chan struct{})}
	}
	o := r.next
	r.mu.Unlock()
	<-o.done
	return o.err
}

// lead runs a round, and starts the next one if callers wait for it. They wait for that goroutine too.
func (r *rounds) lead() error {
	if r.failed == nil {
		r.failed = r.run()
	}
	err := r.failed
	r.mu.Lock()
	defer r.mu.Unlock()
	o := r.next
	if r.next, r.running = nil, o != nil; o != nil {
		go func() {
			o.err = r.lead()
			close(o.done)
		}()
	}
	return err
}
