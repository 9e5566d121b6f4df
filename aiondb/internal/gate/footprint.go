package gate

import (
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/aiondb/internal/reach"
	"github.com/aiondb/aiondb-ha/aiondb/internal/schedule"
)

// role is what a text does to the transaction or the session.
type role uint8

const (
	ordinary     role = iota
	begins            // BEGIN, with the statements that follow it
	commits           // COMMIT
	undoes            // ROLLBACK, or a statement about a savepoint
	detaches          // PREPARE TRANSACTION
	resolves          // COMMIT PREPARED or ROLLBACK PREPARED
	prepares          // PREPARE of a statement
	executes          // EXECUTE
	selfGoverned      // a DO block that handles errors or may end transactions
	checkpoints       // CHECKPOINT, which fails in a transaction
)

// footprint is what the scheduler must know about a text. That of a read is the zero value.
type footprint struct {
	role role
	name string // of the prepared statement or transaction
	body string // what PREPARE prepares, or the code of a block that is selfGoverned

	scope schedule.Scope
	mode  schedule.Mode // to ask for outside a transaction, unless the scope is empty
	// insertion is nil unless the text is one plain INSERT, whose keys may let it overlap others.
	insertion *insertion

	changes      bool // it changes rows, even if in a way that has no races
	batches      bool // it inserts several rows, whose constraints the server checks only in a transaction
	defines      bool
	locks        bool
	serializable bool // it chooses that isolation level, at which reads lock their tables
	block
	rewrite rewrite // with which a selfGoverned block runs next
}

// unclassified is the footprint of a text that the gate does not understand.
var unclassified = footprint{scope: schedule.Scope{All: true}, mode: schedule.Wrapped, defines: true}

// with returns the footprint of a text that has the statements of another after its own.
func (f footprint) with(next footprint) footprint {
	f.scope, f.mode, f.insertion = f.scope.With(next.scope), schedule.Wrapped, nil
	f.changes, f.defines, f.locks = f.changes || next.changes, f.defines || next.defines, f.locks || next.locks
	f.serializable = f.serializable || next.serializable
	return f
}

func setOf(words string) map[string]bool {
	set := map[string]bool{}
	for word := range strings.FieldsSeq(words) {
		set[word] = true
	}
	return set
}

var (
	// sessionVerbs begin the statements that write nothing to the database.
	sessionVerbs = setOf("set reset show listen unlisten notify fetch move close deallocate discard backup lock")
	// queryVerbs begin the statements of SQL and Cypher that only read, unless they have one of the writeWords.
	queryVerbs = setOf("select with values table ( declare explain match optional return unwind")
	writeWords = setOf("insert update delete merge create set remove into execute refresh")
	// scanWords show that a statement reads a table, or locks rows.
	scanWords = setOf("select from table update")
	// graphLibraries begin the names of the server's own procedures, which only read.
	graphLibraries = setOf("db gds graph")
)

// tokens is one statement. Words are in lowercase, and quoted tokens are as written.
type tokens []string

// statement appends the tokens of the next statement that has any.
func (l *lexer) statement(t tokens) tokens {
	for token := l.next(); token != "" && (token != ";" || len(t) == 0); token = l.next() {
		if isLetter(token[0]) && token[len(token)-1] != '\'' {
			token = strings.ToLower(token)
		}
		if token != ";" {
			t = append(t, token)
		}
	}
	return t
}

func (t tokens) at(i int) string {
	if i < 0 || i >= len(t) {
		return ""
	}
	return t[i]
}

func (t tokens) has(word string) bool { return slices.Contains(t, word) }

// folded returns the name under which the catalog knows a token.
func folded(token string) string {
	if token != "" && (token[0] == '"' || token[0] == '`') {
		return reach.Fold(identifier(token))
	}
	return token
}

func (t tokens) role() role {
	switch verb := t.at(0); verb {
	case "begin", "start":
		return begins
	case "commit", "end", "rollback", "abort":
		if t.at(1) == "prepared" {
			return resolves
		} else if verb == "commit" || verb == "end" {
			return commits
		}
		return undoes
	case "savepoint", "release":
		return undoes
	case "prepare":
		if t.at(1) == "transaction" && !t.has("as") {
			return detaches
		}
		return prepares
	case "execute":
		return executes
	case "do":
		return t.traceBlock(new(reach.Snapshot)).role
	case "checkpoint":
		return checkpoints
	}
	return ordinary
}

// usualTokens is room for the tokens of most statements.
const usualTokens = 64

// split cuts a script wherever a transaction may begin or end, so that each piece needs at most one turn.
func split(sql string) (pieces []string) {
	if !strings.Contains(strings.TrimRight(sql, "; \n"), ";") {
		return []string{sql}
	}
	l, start, closed := lexer{sql: sql}, 0, false
	for t := make(tokens, 0, usualTokens); ; {
		at := l.at
		if t = l.statement(t[:0]); len(t) == 0 {
			return append(pieces, sql[start:])
		}
		role := t.role()
		if at > start && (closed || role != ordinary) {
			pieces, start = append(pieces, sql[start:at]), at
		}
		closed = role != ordinary && role != begins
	}
}

// classify returns the footprint of a piece of a script.
func classify(sql string, catalog *reach.Snapshot) (f footprint) {
	l := lexer{sql: sql}
	for t, first := make(tokens, 0, usualTokens), true; ; first = false {
		switch t = l.statement(t[:0]); {
		case len(t) == 0:
			return f
		case first:
			f = t.footprint(catalog)
		default:
			f = f.with(t.footprint(catalog))
		}
	}
}

func (t tokens) footprint(catalog *reach.Snapshot) footprint {
	f := footprint{role: t.role(), mode: schedule.Wrapped}
	switch f.role {
	case begins:
		f.serializable = t.has("serializable")
	case commits, undoes, checkpoints:
	case detaches, resolves:
		f.name = t.at(2)
	case prepares:
		f.name, f.body = identifier(t.at(1)), strings.Join(t[slices.Index(t, "as")+1:], " ")
	case executes:
		f.name = identifier(t.at(1))
		f.extend(t.level(catalog))
	case selfGoverned:
		return t.traceBlock(catalog)
	case ordinary:
		t.trace(&f, catalog)
	}
	return f
}

// extend adds what code of some reach may touch.
func (f *footprint) extend(level reach.Level) {
	f.scope.Sequences = f.scope.Sequences || level >= reach.Sequences
	f.scope.All = f.scope.All || level >= reach.AnyTable
	f.defines = f.defines || level >= reach.Definitions
}

// level returns the reach of all names in a statement.
func (t tokens) level(catalog *reach.Snapshot) (level reach.Level) {
	for i := range t {
		level = max(level, t.levelAt(i, catalog))
	}
	return level
}

func (t tokens) levelAt(i int, catalog *reach.Snapshot) reach.Level {
	return catalog.Level(folded(t[i]), t.at(i+1) == "(")
}

// short reports whether a statement runs no query and no code of unknown length.
func (t tokens) short(catalog *reach.Snapshot) bool {
	for i, token := range t {
		if i > 0 && scanWords[token] || token != "nextval" && token != "setval" && t.levelAt(i, catalog) > reach.Nothing {
			return false
		}
	}
	return true
}

// writes reports whether a query has a word that makes it write.
func (t tokens) writes() bool {
	for i, token := range t {
		if writeWords[token] && t.at(i-1) != "." && (token != "update" || t.at(i-1) != "for" && t.at(i-1) != "key") {
			return true
		}
	}
	return false
}

// trace finds the footprint of an ordinary statement.
func (t tokens) trace(f *footprint, catalog *reach.Snapshot) {
	verb := t[0]
	switch {
	case sessionVerbs[verb]:
		f.locks, f.serializable = verb == "lock", mentionsSerializable(strings.Join(t, " "))
		return
	case verb == "explain" && !t.has("analyze"):
		return
	case queryVerbs[verb], verb == "call" && graphLibraries[t.at(1)] && t.at(2) == ".",
		verb == "copy" && (t.at(1) == "(" || t.has("to") && !t.has("from")):
		if t.writes() {
			f.extend(reach.AnyTable)
		}
	case verb == "create" && t.at(1) == "(", verb == "merge": // Cypher adds only tables and columns without keys
		f.extend(reach.AnyTable)
	case verb == "insert" && t.at(1) == "into", verb == "delete" && t.at(1) == "from":
		t.traceWrite(f, catalog, 2)
	case verb == "update", verb == "copy":
		t.traceWrite(f, catalog, 1)
	default:
		f.extend(reach.Definitions)
	}
	if f.extend(t.level(catalog)); f.scope.Sequences && !f.scope.All && verb == "select" && t.short(catalog) {
		f.mode = schedule.Direct
	}
}

func mentionsSerializable(text string) bool {
	return strings.Contains(strings.ToLower(text), "serializable")
}

// traceWrite finds the footprint of a statement that names its table at a token.
func (t tokens) traceWrite(f *footprint, catalog *reach.Snapshot, at int) {
	if t.at(at) == "only" {
		at++
	}
	for t.at(at+1) == "." {
		at += 2
	}
	name := folded(t.at(at))
	table, adds := catalog.Table(name), t[0] == "insert" || t[0] == "copy"
	rekeys := t.has("update") && (table.AnyKey || t.assigns(table.Keys))
	f.changes = true
	if f.extend(table.Always); adds || t.has("default") {
		f.extend(table.Defaults)
	}
	if table.Cascades && (rekeys || t[0] == "delete") || t.nestsWrite() {
		f.extend(reach.AnyTable)
	}
	if adds || rekeys {
		f.scope.Tables = []string{name}
	}
	if t[0] == "insert" {
		f.insertion = t.insertion(table)
	}
	f.batches = t[0] == "insert" && table.Constrained() && t.severalRows() && f.insertion.keys(arguments{}) == nil
	if t[0] == "insert" && !f.scope.All && !f.batches {
		f.mode = t.insertMode(table, catalog)
	}
}

// nestsWrite reports whether a statement has another in parentheses that writes.
func (t tokens) nestsWrite() bool {
	for i, token := range t {
		if token == "(" && writeWords[t.at(i+1)] {
			return true
		}
	}
	return false
}

func (t tokens) insertMode(table reach.Table, catalog *reach.Snapshot) schedule.Mode {
	switch {
	case !t.short(catalog) || table.Always > reach.Nothing || table.Defaults == reach.Time:
		return schedule.Wrapped
	case table.Constrained(), t.has("conflict"), t.has("returning"),
		max(table.Defaults, t.level(catalog)) > reach.Nothing:
		return schedule.Direct
	}
	return schedule.Append
}

func (t tokens) severalRows() bool {
	for i, token := range t {
		if token == "," && t.at(i-1) == ")" && t.at(i+1) == "(" {
			return true
		}
	}
	return false
}

// assigns reports whether the SET clause of a statement may assign to one of some columns.
func (t tokens) assigns(columns []string) bool {
	depth, target := 0, true
	for _, token := range t[slices.Index(t, "set")+1:] {
		switch {
		case token == "(" || token == "[":
			depth++
		case token == ")" || token == "]":
			depth--
		case depth == 0 && (token == "," || token == "="):
			target = token == ","
		case depth == 0 && !target && (token == "where" || token == "returning"):
			return false
		case target && slices.Contains(columns, folded(token)):
			return true
		}
	}
	return false
}

// covers reports whether a turn for one footprint is good for another too.
func (f footprint) covers(other footprint) bool {
	return (f.mode == other.mode || f.mode == schedule.Wrapped) && f.contains(other)
}

func (f footprint) contains(other footprint) bool {
	both := f.scope.With(other.scope)
	return both.All == f.scope.All && both.Sequences == f.scope.Sequences && len(both.Tables) == len(f.scope.Tables)
}
