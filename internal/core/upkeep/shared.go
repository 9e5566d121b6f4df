package upkeep

import "sync/atomic"

// Shared is a value that is safe for concurrent use. It is zero at first.
type Shared[T any] struct{ p atomic.Pointer[T] }

// Store replaces the value.
func (s *Shared[T]) Store(value T) { s.p.Store(&value) }

// Load returns the value.
func (s *Shared[T]) Load() (value T) {
	if p := s.p.Load(); p != nil {
		value = *p
	}
	return value
}
