package gate

import (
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
	raises  bool // it can fail in a way that leaves the transaction intact
	fragile bool // one EXECUTE ends the transaction, and then inserts rows that need one
}

func (b block) mayEnd() bool { return b.ends || b.opaque }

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
	catalog *reach.Snapshot
	begun   bool
	bare    bool // the text of the present EXECUTE has ended the transaction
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
	if b.handles && b.changes && b.scope.Empty() { // so that it gets a transaction
		b.scope.Tables = []string{unknownName}
	}
	if b.handles || b.mayEnd() {
		b.role, b.body = selfGoverned, body
	}
	if b.mayEnd() {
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
			b.raises = true
		case controlVerbs[word] && (i == 0 || leadWords[s[i-1]]):
			b.ends = b.ends || s.at(i+1) != ":" && s.at(i+1) != "=" && b.begun
		case word == "execute" && s.at(i+1) != "function" && s.at(i+1) != "procedure" && s.at(i+1) != "on":
			b.followDynamic(s[i+1:])
		case word == "insert" && s.at(i+1) == "into", word == "delete" && s.at(i+1) == "from",
			word == "update" && s.at(i-1) != "on" && s.at(i-1) != "do" && s[i:].has("set"):
			write := s[i:].footprint(b.catalog)
			b.footprint = b.with(write)
			b.fragile = b.fragile || b.bare && write.batches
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
		b.bare = b.bare || controlVerbs[s[0]] || s[0] == "end"
	}
	b.bare = false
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
