package proxy

import (
	"encoding/binary"
	"slices"
	"strings"
)

// Describe needs the locks of a statement's tables. On a replica whose replay waits for one of those, it fails just
// when the session has to leave. But PostgreSQL never changes the types of a prepared statement, so an earlier answer
// is as good.

// preparation identifies a prepared statement on one link. The client may use a name again.
type preparation struct {
	item
	at string // its prepare_time
}

// described returns the statements whose types a snapshot has.
func (state *snapshot) described() (all []preparation) {
	for _, it := range state.items {
		// The grammar allows only queries after PREPARE.
		if it.kind == kindPrepare || it.kind == kindParse && describable(it.value) {
			all = append(all, preparation{it, state.prepared[it.name]})
		}
	}
	return all
}

// splitShapes returns the part of reply.shapes for each statement: a message for its parameters, and one for its rows.
func splitShapes(statements []preparation, shapes []byte) map[preparation]string {
	each := make(map[preparation]string, len(statements))
	for i := 0; i < 2*len(statements) && len(shapes) >= headerBytes; i++ {
		size := min(1+int(binary.BigEndian.Uint32(shapes[1:])), len(shapes))
		each[statements[i/2]] += string(shapes[:size])
		shapes = shapes[size:]
	}
	return each
}

// keepShapes remembers the types in a snapshot of a link for reads. The caller holds session.mu.
func (l *link) keepShapes(state *snapshot) {
	if l.seat != nil {
		l.shapes = splitShapes(state.described(), []byte(state.shapes))
	}
}

// describeBesideLock is snapshot.describe after a lock has made that fail. It asks only for the types that the link has
// not told before. If the unnamed statement is locked, it stays behind, as after a crash.
func (s *session) describeBesideLock(l *link, state *snapshot, withUnnamed bool) error {
	s.mu.Lock()
	s.gather()
	known := l.shapes
	s.mu.Unlock()
	rest := *state
	rest.items = slices.DeleteFunc(slices.Clone(state.items), func(it item) bool {
		return known[preparation{it, state.prepared[it.name]}] != ""
	})
	if err := rest.describe(l, false); err != nil {
		return err
	}
	var shapes strings.Builder
	asked := splitShapes(rest.described(), []byte(rest.shapes))
	for _, statement := range state.described() {
		shapes.WriteString(known[statement] + asked[statement])
	}
	rest.items = nil
	if err := rest.describe(l, withUnnamed); err != nil && !hasCode(err, codeLocked) {
		return err
	}
	state.shapes, state.hasUnnamed, state.unnamed = shapes.String(), rest.hasUnnamed, rest.unnamed
	return nil
}
