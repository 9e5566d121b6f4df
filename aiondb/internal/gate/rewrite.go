package gate

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// rewrite is the statements that the gate adds to a DO block. AionDB undoes nothing before a handler, and runs what
// follows a COMMIT outside a transaction.
type rewrite struct {
	enter, leave string // around the statements that a handler covers
	handle       string // at the start of a handler
}

const (
	startSQL = " START TRANSACTION;"
	// handledMark is the error with which the rewrite probing ends a block.
	handledMark = "aiondb-ha: a handler was reached"
)

var (
	probing = rewrite{handle: " RAISE EXCEPTION '" + handledMark + "';"}
	// restarting suits a handler that covers the whole block.
	restarting = rewrite{handle: " ROLLBACK;" + startSQL}
	// stepping gives the statements that a handler covers a transaction of their own.
	stepping = rewrite{" COMMIT;" + startSQL, " COMMIT;" + startSQL, restarting.handle}
	// rehearsing must never commit, because AionDB does not log a rollback to a savepoint. # stands for the depth of
	// the block.
	rehearsing = rewrite{" SAVEPOINT aiondb_ha_#;", " RELEASE SAVEPOINT aiondb_ha_#;",
		" ROLLBACK TO SAVEPOINT aiondb_ha_#; RELEASE SAVEPOINT aiondb_ha_#;"}
)

// apply returns a DO statement with a rewritten body, which also starts a transaction wherever it may have ended one.
func (r rewrite) apply(body string) string {
	w, l := rewriter{rewrite: r, head: -1}, lexer{sql: body}
	var ends []int
	for token := l.next(); token != ""; token = l.next() {
		w.t, w.spelled, ends = append(w.t, strings.ToLower(token)), append(w.spelled, token), append(ends, l.at)
	}
	w.after, w.counts = map[int]string{}, r.enter != "" && w.t.has("row_count")
	for i := 0; i < len(w.t); {
		i = w.step(i) + 1
	}
	w.commitAtJumps()
	var out strings.Builder
	copied := 0
	for i, end := range ends {
		out.WriteString(body[copied:end] + w.after[i])
		copied = end
	}
	return doStatement(w.after[-1] + out.String() + body[copied:])
}

func doStatement(text string) string {
	tag := "$ha"
	for strings.Contains(text, tag) {
		tag += "_"
	}
	return "DO " + tag + "$" + text + tag + "$"
}

// rewriter follows the structure of PL/pgSQL.
type rewriter struct {
	rewrite
	t       tokens
	spelled []string       // t in its original case
	after   map[int]string // what is added after a token
	jumps   []jump
	open    []*frame
	head    int  // the place of the label or DECLARE of the next block, or -1
	counts  bool // the body reads ROW_COUNT
}

// frame is a block, a loop or a CASE statement.
type frame struct {
	outer    *frame
	entry    int // the token after which rewrite.enter belongs
	handlers int // the place of its EXCEPTION, or 0
	label    string
	loop     bool
}

// top returns the innermost open frame, or nil.
func (w *rewriter) top() *frame {
	if len(w.open) == 0 {
		return nil
	}
	return w.open[len(w.open)-1]
}

func (w *rewriter) push(f frame) {
	f.outer, f.label = w.top(), w.label()
	w.open, w.head = append(w.open, &f), -1
}

// step takes the statement or the part of a compound statement at a place, and returns the place of its last token.
func (w *rewriter) step(i int) int {
	switch word := w.t[i]; word {
	case "#": // a directive
		return i + 2
	case "<", "declare":
		if w.head < 0 {
			w.head = i
		}
		if word == "<" { // <<label>>
			return i + 4
		}
	case "begin":
		w.begin(i)
	case "exception":
		w.exception(i)
	case "case", "if", "elsif", "elseif", "when":
		if i = w.find(i+1, "then"); word == "case" {
			w.push(frame{})
		} else if word == "when" && len(w.open) > 0 && w.top().handlers > 0 {
			w.add(i, w.handle)
		}
	case "while", "for", "foreach", "loop":
		w.push(frame{loop: true})
		return w.find(i, "loop")
	case "else":
	default:
		return w.simple(i)
	}
	return i
}

// begin opens a block. An inner one is entered before its first token, so that its handlers cannot swallow an error of
// that commit.
func (w *rewriter) begin(i int) {
	if len(w.open) > 0 {
		if i--; w.head >= 0 {
			i = w.head - 1
		}
	} else if w.counts {
		if !w.t[:i].has("declare") {
			w.after[i-1] += "\nDECLARE"
		}
		w.after[i-1] += " aiondb_ha_rows BIGINT := 0;\n"
	}
	w.push(frame{entry: i})
}

// exception ends the statements that the handlers of a block cover.
func (w *rewriter) exception(i int) {
	top, inner := w.top(), ""
	if top == nil {
		return
	}
	if top.handlers = i; top.outer == nil { // an inner block may be entered at the same token
		inner, w.after[top.entry] = w.after[top.entry], ""
	}
	w.add(top.entry, w.enter)
	w.after[top.entry] += inner
	w.add(i-1, w.leave)
}

func (w *rewriter) simple(i int) int {
	end := w.find(i, ";")
	if w.counts && w.head < 0 {
		w.keepCount(i, end)
	}
	switch word, next := w.t[i], w.t.at(i+1); {
	case w.head >= 0, next == ":", next == "=": // a declaration or an assignment
	case word == "end" && next != "if":
		w.open = w.open[:max(len(w.open)-1, 0)]
	case word == "return", word == "exit", word == "continue":
		w.jumps = append(w.jumps, jump{i, w.top()})
	case controlVerbs[word]:
		w.after[end] += startSQL
	case word == "execute": // as a part of the same text, the start leaves ROW_COUNT and FOUND alone
		w.after[i] += " ("
		w.after[w.find(i, ";", "into", "using")-1] += ") || chr(10) || ';" + startSQL + "' "
	}
	return end
}

// add adds statements for the innermost block, which keep the value of FOUND.
func (w *rewriter) add(after int, sql string) {
	if w.rewrite == rehearsing {
		sql = strings.ReplaceAll(sql, "#", strconv.Itoa(len(w.open)))
	}
	if sql != "" {
		w.after[after] += " DECLARE found BOOLEAN; BEGIN" + sql + " END; "
	}
}

var countingVerbs = setOf("insert update delete merge select with execute fetch move")

// keepCount carries the ROW_COUNT of the client's statements past the gate's, in a variable.
func (w *rewriter) keepCount(i, end int) {
	if at := slices.Index(w.t[i:end], "row_count"); w.t[i] == "get" && at > 0 {
		target := strings.Trim(w.t.at(i+at-2), ":")
		if w.t.at(i+at-1) != "=" { // a variable of that name
			target = "row_count"
		}
		w.after[end] += " " + cmp.Or(target, w.t.at(i+at-3)) + " := aiondb_ha_rows;"
	} else if countingVerbs[w.t[i]] {
		w.after[end] += " GET DIAGNOSTICS aiondb_ha_rows = ROW_COUNT;"
	}
}

// find returns the place of the next of some words outside brackets and CASE expressions, or of the next semicolon.
func (w *rewriter) find(i int, words ...string) int {
	for depth := 0; i < len(w.t) && w.t[i] != ";" && (depth > 0 || !slices.Contains(words, w.t[i])); {
		if w.t[i] == "case" {
			depth++
		} else if w.t[i] == "end" {
			depth--
		}
		i = w.t.closing(i) + 1
	}
	return min(i, len(w.t))
}
