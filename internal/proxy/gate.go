package proxy

import "sync"

// gate is the right to write to the server of a session, and to replace its link.
type gate struct {
	mu    sync.Mutex
	turns uint64 // how often it was taken

	// These describe the present holder.
	unasked bool // no client waits for what it does
	yields  bool // it lets others pass while it waits for the server
}

// Lock takes the gate.
func (g *gate) Lock() {
	g.mu.Lock()
	g.turns++
}

// TryLock takes the gate if it is free.
func (g *gate) TryLock() bool {
	if !g.mu.TryLock() {
		return false
	}
	g.turns++
	return true
}

// Unlock releases the gate.
func (g *gate) Unlock() {
	g.unasked, g.yields = false, false
	g.mu.Unlock()
}

// during runs a wait of the holder. It reports whether another has taken the gate meanwhile.
func (g *gate) during(wait func()) (overtaken bool) {
	if !g.yields {
		wait()
		return false
	}
	next, unasked := g.turns+1, g.unasked
	g.Unlock()
	wait()
	g.Lock()
	g.unasked, g.yields = unasked, true
	return g.turns != next
}
