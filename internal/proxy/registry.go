package proxy

import (
	"maps"
	"slices"
	"sync"
)

// registry holds the sessions that have logged in, by the key with which a client cancels their statements.
type registry struct {
	mu    sync.Mutex
	byKey map[string]*session
}

// add reports false if the key is taken.
func (r *registry) add(key []byte, s *session) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byKey[string(key)] != nil {
		return false
	}
	r.byKey[string(key)] = s
	return true
}

func (r *registry) remove(key []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.byKey, string(key))
}

func (r *registry) find(key []byte) *session {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byKey[string(key)]
}

func (r *registry) all() []*session {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Values(r.byKey))
}
