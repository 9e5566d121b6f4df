package proxy

import (
	"maps"
	"slices"
	"sync"
)

// registry holds the sessions that have logged in, by the keys with which a client cancels their statements.
type registry struct {
	mu    sync.Mutex
	byKey map[string]*session
	keys  map[*session]int // how many each has
}

// add reports false if the key is taken.
func (r *registry) add(key []byte, s *session) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byKey[string(key)] != nil {
		return false
	}
	if r.byKey[string(key)] = s; r.keys == nil {
		r.keys = map[*session]int{}
	}
	r.keys[s]++
	return true
}

func (r *registry) remove(key []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.byKey[string(key)]
	delete(r.byKey, string(key))
	if r.keys[s]--; r.keys[s] == 0 {
		delete(r.keys, s)
	}
}

func (r *registry) find(key []byte) *session {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byKey[string(key)]
}

func (r *registry) all() []*session {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Keys(r.keys))
}
