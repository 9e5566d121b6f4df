package gate

import (
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/aiondb/internal/reach"
	"github.com/aiondb/aiondb-ha/aiondb/internal/schedule"
)

// block is how a DO block treats its transaction. No other code can end one: AionDB has no procedures, and a function
// runs only what the planner accepts.
type block struct {
	ends    bool // it has transaction control
	opaque  bool // it computes SQL, which may be transaction control
	handles bool // it has an exception handler
	nested  bool // a handler may cover only a part of it
	fragile bool // outside a transaction, it can store a key twice, or raise an error and keep rows
}

func (b block) mayEnd() bool { return b.ends || b.opaque }

var errFragile = &denial{stateUnsupported, "AionDB can run this DO block only outside a transaction, because of its " +
	"exception handler or its transaction control, and could then store a key twice or keep rows after an error: " +
	"insert one row per statement and raise errors before the first write, or send the statements without DO"}

var (
	// leadWords are followed by a statement.
	leadWords    = setOf("begin then else loop")
	controlVerbs = setOf("commit rollback abort start prepare")
	mildLevels   = setOf("debug log info notice warning")
	// quoters return text that cannot become a statement.
	quoters      = setOf("quote_ident quote_literal quote_nullable")
	quotedFormat = regexp.MustCompile(`%(\d+\$)?[IL%]`)
)

// unknownName stands for a computed name or value in dynamic SQL.
const unknownName = `"?"`

// literal returns the content of a string without escapes.
func literal(token string) (content string, ok bool) {
	if len(token) > 1 && token[0] == '\'' {
		return strings.ReplaceAll(token[1:len(token)-1], "''", "'"), true
	}
	if quote := strings.SplitAfterN(token, "$", 3); len(quote) == 3 && quote[0] == "$" {
		return strings.TrimSuffix(quote[2], quote[0]+quote[1]), true
	}
	return "", false
}

// blockTracer follows the statements of a block in the order of its text.
type blockTracer struct {
	footprint
	catalog        *reach.Snapshot
	begun, written bool
}

// traceBlock returns the footprint of a DO block. One that has nothing but plain writes is limited to their tables.
func (t tokens) traceBlock(catalog *reach.Snapshot) footprint {
	b, at := blockTracer{footprint: footprint{mode: schedule.Wrapped}, catalog: catalog}, 1
	if t.at(1) == "language" {
		at = 3
	}
	body, ok := literal(t.at(at))
	l := lexer{sql: body}
	for s := l.statement(nil); len(s) > 0; s = l.statement(nil) {
		b.follow(s)
	}
	if b.opaque = b.opaque || !ok; !b.handles && !b.ends || b.opaque {
		b.extend(reach.Definitions)
	}
	if b.handles || b.mayEnd() {
		b.role = selfGoverned
	}
	// A commit after a handled error would roll a transaction back unnoticed.
	if b.ends || b.opaque && b.handles {
		b.mode = schedule.Alone
	}
	return b.footprint
}

func (b *blockTracer) follow(s tokens) {
	b.extend(s.level(b.catalog))
	for i, word := range s {
		switch {
		case word == "begin":
			b.nested, b.begun = b.begun, true
		case word == "exception" && s.at(i-1) != "raise":
			b.handles = true
		case word == "raise" && i+1 < len(s) && !mildLevels[s[i+1]], word == "assert":
			b.fragile = b.fragile || b.written
		case controlVerbs[word] && (i == 0 || leadWords[s[i-1]]):
			b.ends, b.written = true, false
		case word == "execute" && s.at(i+1) != "function" && s.at(i+1) != "procedure" && s.at(i+1) != "on":
			b.followDynamic(s[i+1:])
		case word == "insert" && s.at(i+1) == "into", word == "delete" && s.at(i+1) == "from",
			word == "update" && s.at(i-1) != "on" && s.at(i-1) != "do" && s[i:].has("set"):
			write := s[i:].footprint(b.catalog)
			b.footprint, b.written = b.with(write), true
			b.fragile = b.fragile || write.batches
		case word == "set" && s.has("update"), word == "update" && s.at(i-1) == "do":
		case reach.IsVerb(word) || writeWords[word] && word != "into" || word == "on" && s.at(i-1) == "comment":
			b.extend(reach.Definitions)
		}
	}
}

func (b *blockTracer) followDynamic(expression tokens) {
	b.extend(reach.Definitions)
	sql, known := expression.evaluate()
	b.opaque = b.opaque || !known
	l := lexer{sql: sql}
	for s := l.statement(nil); len(s) > 0; s = l.statement(nil) {
		b.ends = b.ends || s[0] == "end" || s[0] == "begin"
		b.opaque = b.opaque || s[0] == "do" || s[0] == unknownName
		b.follow(s)
	}
}

// evaluate returns the SQL after EXECUTE. It is known if only quoted names and values are computed.
func (t tokens) evaluate() (sql string, known bool) {
	var text strings.Builder
	known = true
	for i := 0; i < len(t) && !slices.Contains([]string{"using", "into", "loop"}, t[i]); i++ {
		content, plain := literal(t[i])
		pattern, formats := literal(t.at(i + 2))
		switch {
		case plain, t[i] == "|":
		case t[i] == "format" && formats && (t.at(i+3) == "," || t.at(i+3) == ")"):
			content, i = quotedFormat.ReplaceAllString(pattern, unknownName), t.closing(i+1)
			known = known && !strings.Contains(content, "%")
		case quoters[t[i]] && t.at(i+1) == "(":
			content, i = unknownName, t.closing(i+1)
		default:
			content, known = unknownName, false
		}
		text.WriteString(content)
	}
	return text.String(), known
}

// closing returns the place of the bracket that closes the one at a place; for another token, its own.
func (t tokens) closing(i int) int {
	for depth := 0; i < len(t); i++ {
		switch t.at(i) {
		case "(", "[", "{":
			depth++
		case ")", "]", "}":
			depth--
		}
		if depth <= 0 {
			break
		}
	}
	return i
}

// runBlock runs a block that a transaction cannot simply surround.
func (q *requests) runBlock(s statementRequest, f footprint, inTransaction bool) error {
	if f.fragile && (f.ends || !inTransaction && f.mode == schedule.Alone) {
		return errFragile
	}
	if inTransaction { // it may commit all that the transaction has written
		f.extend(reach.AnyTable)
	}
	if _, err := q.scheduler.claim(q.session, schedule.Alone, f.scope); err != nil {
		return err
	}
	if !f.scope.All && !f.contains(q.footprint(s.text, q.scheduler.catalog.Snapshot())) {
		return errRedefined
	}
	if _, err := q.scheduler.claim(q.session, schedule.Write, f.scope); err != nil { // if a transaction stays open
		return err
	}
	if q.defined, s.ends = q.defined || f.defines, true; !inTransaction && f.mode == schedule.Wrapped {
		return q.wrap(s, f)
	}
	return q.committing(func() error {
		err := q.execute(s.request, s.message)
		if err == nil && s.kind == 'E' && !s.failed {
			_, err = q.sync()
		}
		return err
	})
}

// afterHandler goes on after a wrapped block has handled an error, which has failed the gate's transaction. If the
// handler covers the whole block and has run no SQL, that rollback is just what PostgreSQL does. Any other block runs
// again without a transaction.
func (q *requests) afterHandler(s statementRequest, f footprint, result attempt) error {
	stale := result.overtaken && f.changes && f.scope.Sequences // the error may be due to the transaction
	if result.undone != nil && !f.nested && !stale {
		return q.conclude(s, attempt{answer: result.undone})
	}
	if s.kind == 'E' { // the rollback has closed the portal
		if failure, err := q.exchange(q.lastBind); err != nil || failure != nil {
			return errors.Join(err, q.conclude(s, attempt{failure: failure}))
		}
	}
	f.mode = schedule.Alone
	return q.runBlock(s, f, false)
}
