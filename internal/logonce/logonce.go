// Package logonce limits log lines that the same source causes again and again.
package logonce

import (
	"maps"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

const (
	// Window is how long further lines about a source are suppressed.
	Window = pace.Memory
	// Sources bounds the sources that are remembered. All others together get one
	// line per window.
	Sources = 1024
)

// Limiter allows one line per source and window. It is safe for concurrent use.
type Limiter struct {
	now func() time.Time

	mu    sync.Mutex
	said  map[string]time.Time // when each source was last allowed a line; may contain expired entries
	swept time.Time            // when expired entries were last removed
	more  time.Time            // when the sources beyond the bound were last allowed a line
}

// New returns a Limiter that uses now as its clock.
func New(now func() time.Time) *Limiter { return &Limiter{now: now, said: make(map[string]time.Time)} }

// Allow reports whether a line about source may be logged now.
func (l *Limiter) Allow(source string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.now()
	over := func(at time.Time) bool { return at.IsZero() || now.Sub(at) >= Window }
	if at, known := l.said[source]; known {
		if !over(at) {
			return false
		}
		l.said[source] = now
		return true
	}
	if len(l.said) >= Sources && now.Sub(l.swept) >= Window/sweeps {
		l.swept = now
		maps.DeleteFunc(l.said, func(_ string, at time.Time) bool { return over(at) })
	}
	if len(l.said) >= Sources {
		first := over(l.more)
		if first {
			l.more = now
		}
		return first
	}
	l.said[source] = now
	return true
}

// sweeps bounds how often per window expired entries are removed.
const sweeps = 10
