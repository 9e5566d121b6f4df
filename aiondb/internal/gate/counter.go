package gate

import "sync"

// counter is a number whose return to 0 can be awaited. It is safe for concurrent use.
type counter struct {
	mu      sync.Mutex
	n       int
	reached chan struct{} // nil if nobody waits
}

func (c *counter) add(delta int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.n += delta; c.n == 0 && c.reached != nil {
		close(c.reached)
		c.reached = nil
	}
}

// zero returns a channel that is closed when the number becomes 0; nil if it is 0.
func (c *counter) zero() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.n > 0 && c.reached == nil {
		c.reached = make(chan struct{})
	}
	return c.reached
}
