package gate

import (
	"cmp"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/aiondb/internal/reach"
)

// maxTextBytes limits the SQL that a session keeps for its prepared statements, and again for its portals.
const maxTextBytes = 4 * maxRequestBytes

// text is SQL with its footprint under the last catalog that it has met.
type text struct {
	sql     string
	types   []uint32 // the OIDs that its Parse gives to the parameters
	catalog *reach.Snapshot
	known   footprint
}

// footprint classifies a text. A nil text is one that the gate does not know.
func (t *text) footprint(catalog *reach.Snapshot) footprint {
	if t == nil {
		return unclassified
	}
	if t.catalog != catalog {
		t.catalog, t.known = catalog, classify(t.sql, catalog)
	}
	return t.known
}

// binding gives a name to a text, if the server accepts its request. Otherwise the name keeps its previous text.
type binding struct {
	text     *text
	request  *request // nil once it has succeeded
	previous *binding
	batch    uint64 // the requests.batch in which it was sent
	used     uint64 // that of its last use
}

// texts has the texts of a session's prepared statements, or of its portals. The server drops some of those without a
// message, so the oldest are forgotten when there are too many. They then count as unclassified.
type texts struct {
	names map[string]*binding
	added int // bytes since the last trim
}

// resolve returns what a name stands for; nil if that is unknown. It need not wait for a request of the present batch:
// if that fails, the server skips the rest.
func (q *requests) resolve(t *texts, name string) *binding {
	b := t.names[name]
	for b != nil && b.request != nil {
		done, failed := false, false
		if q.await(func() bool {
			done, failed = b.request.done, b.request.failed
			return done || b.batch == q.batch
		}) != nil {
			return nil // the session ends
		}
		switch {
		case !done:
			return b
		case failed:
			b = b.previous
		default:
			b.request, b.previous = nil, nil
		}
	}
	return b
}

func (q *requests) lookUp(t *texts, name string) *text {
	b := q.resolve(t, name)
	if b == nil {
		return nil
	}
	b.used = q.batch
	return b.text
}

// bind records a request that gives a name to a text.
func (q *requests) bind(t *texts, name string, to *text, r *request) {
	if t.names == nil {
		t.names = map[string]*binding{}
	}
	t.names[name] = &binding{text: to, request: r, previous: q.resolve(t, name), batch: q.batch, used: q.batch}
	if t.added += to.size(); t.added > maxTextBytes || len(t.names) > 2*maxNamed {
		t.trim(q.scheduler.catalog.Snapshot())
	}
}

func (t *text) size() int {
	if t == nil {
		return 0
	}
	return len(t.sql)
}

// trim keeps the names that were used last. Statements such as BEGIN come first, because they must not be wrapped.
func (t *texts) trim(catalog *reach.Snapshot) {
	rank := func(name string) role { return min(t.names[name].text.footprint(catalog).role, begins) }
	names := slices.SortedFunc(maps.Keys(t.names), func(a, b string) int {
		return cmp.Or(cmp.Compare(rank(b), rank(a)), cmp.Compare(t.names[b].used, t.names[a].used))
	})
	size := 0
	for i, name := range names {
		if size += t.names[name].text.size(); i >= maxNamed || size > maxTextBytes {
			delete(t.names, name)
		}
	}
	t.added = 0
}

// noteTexts follows the names that a message of the extended protocol gives and takes.
func (q *requests) noteTexts(r *request, message []byte) {
	name, rest := cut(message[headerBytes:])
	second, _ := cut(rest)
	switch r.kind {
	case 'P':
		var parse pgproto3.Parse
		_ = parse.Decode(message[headerBytes:]) // the server refuses a malformed one
		q.bind(&q.prepared, name, &text{sql: second, types: parse.ParameterOIDs}, r)
	case 'B':
		q.unbound = false
		q.bind(&q.bound, name, q.lookUp(&q.prepared, second), r)
		if len(message) <= requestBytes {
			q.lastBind = append(q.lastBind[:0], message...)
			return
		}
	case 'C':
		if name != "" && name[0] == 'S' {
			delete(q.prepared.names, name[1:])
		} else if name != "" {
			delete(q.bound.names, name[1:])
		}
	case 'S':
		q.batch++
	case 'D', 'E':
		return
	}
	q.lastBind = q.lastBind[:0]
}
