package fsm

import (
	"strings"
	"sync"
)

// decoded has the rules, the timing and the orders about members, which a node reads many times a second. The first
// reader decodes them. Clones share them until one of their keys is written.
type decoded struct {
	once    sync.Once
	rules   Rules
	changes []MemberChange
	move    Move
	timing  *Timing // nil: there is none
}

// decoded returns values that the caller must not modify.
func (s *State) decoded() *decoded {
	d := s.cache
	if d == nil { // the zero State
		d = new(decoded)
	}
	d.once.Do(func() {
		d.rules, d.changes, d.timing = s.decodeRules(), s.decodeMemberChanges(), s.decodeTiming()
		d.move = s.decodeMove()
	})
	return d
}

// forgetDecoded must be called for each key that is written or deleted.
func (s *State) forgetDecoded(key string) {
	if strings.HasPrefix(key, rulesPrefix) || strings.HasPrefix(key, memberPrefix) || key == timingKey ||
		key == moveKey {
		s.cache = new(decoded)
	}
}

// copyOf returns a pointer to a copy of *p, or nil.
func copyOf[T any](p *T) *T {
	if p == nil {
		return nil
	}
	return new(*p)
}
