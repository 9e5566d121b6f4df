package proxy

import (
	"bytes"
	"iter"
	"regexp"
	"strings"
)

// inputs is a set of the things that the server consults when it parses a statement. search_path is none of them,
// because the server parses a statement again after that has changed.
type inputs uint16

const (
	inStrings inputs = 1 << iota
	inEncoding
	inDateStyle
	inTimeZone
	inIntervalStyle
	inAbbreviations
	inMoney
	inArrayNulls
	inNullEquals
	inXML
	inClock

	// inReported has the settings whose changes the server reports at the end of a request.
	inReported = inStrings | inEncoding | inDateStyle | inTimeZone | inIntervalStyle
	inSettings = inClock - 1
)

// inputNames has the name of each setting among the inputs, in the order of their bits.
var inputNames = [...]string{"standard_conforming_strings", "client_encoding", "DateStyle", "TimeZone", "IntervalStyle",
	"timezone_abbreviations", "lc_monetary", "array_nulls", "transform_null_equals", "xmloption"}

// inputNamed returns the input that a setting is, or 0.
func inputNamed(name string) inputs {
	for i, known := range inputNames {
		if isWord(name, known) {
			return 1 << i
		}
	}
	return 0
}

// names returns the settings of a set.
func (set inputs) names() (names []string) {
	for i, name := range inputNames {
		if set&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return names
}

// literalInputs says what a string constant may depend on. Its type is unknown, so its looks decide.
var literalInputs = []struct {
	looks *regexp.Regexp
	needs inputs
}{
	{regexp.MustCompile(``), inXML},
	{regexp.MustCompile(`\d`), inMoney},
	{regexp.MustCompile(`\d\D+\d|\d{4}`), inDateStyle | inTimeZone | inIntervalStyle | inAbbreviations},
	{regexp.MustCompile(`(?i)null`), inArrayNulls},
	{regexp.MustCompile(`(?i)(^|[,{(\[])[^a-z]*(now|today|tomorrow|yesterday)\b`), inClock},
}

// inputsOf returns what the meaning of a statement may depend on. It errs toward too much.
func inputsOf(sql string) (needs inputs) {
	if strings.ContainsFunc(sql, func(r rune) bool { return r >= 0x80 }) {
		needs = inEncoding
	}
	if strings.Contains(sql, `\`) { // even the ends of the constants are in doubt
		needs |= inSettings &^ inEncoding
	}
	if keyword(sql) == "set" { // it reads its value when it runs
		return needs & (inStrings | inEncoding)
	}
	var parts []string // adjacent constants are one
	for token, isLiteral := range tokens(sql + "\n;") {
		if isLiteral {
			parts = append(parts, token)
			continue
		}
		for _, kind := range literalInputs {
			if parts != nil && kind.looks.MatchString(strings.Join(parts, "")) {
				needs |= kind.needs
			}
		}
		if parts = nil; isWord(token, "null") {
			needs |= inNullEquals
		}
	}
	return needs
}

// keyword returns the first token of a statement in lower case.
func keyword(sql string) string {
	for token, isLiteral := range tokens(sql) {
		if isLiteral {
			break
		} else if token != ";" {
			return strings.ToLower(token)
		}
	}
	return ""
}

// describable reports whether Describe is safe for a statement. The server follows a FETCH to its cursor and an EXECUTE
// to its statement without a check, and dies if the cursor is closed or the statements form a circle. So this is a list
// of what is known to be safe. It has all other statements that return rows.
func describable(sql string) bool {
	switch keyword(sql) {
	case "select", "values", "table", "with", "(", "insert", "update", "delete", "merge", "call", "explain", "show":
		return true
	}
	return false
}

// borrowsColumns reports whether a statement has the columns that another object had when it was prepared.
func borrowsColumns(sql string) bool {
	first := keyword(sql)
	return first == "fetch" || first == "execute"
}

// dollarQuote matches the start of a constant such as $tag$text$tag$.
var dollarQuote = regexp.MustCompile(`^\$([A-Za-z_[:^ascii:]][\w[:^ascii:]]*)?\$`)

// tokens yields the words, signs and quoted names of a text, and with true the contents of its string constants. It
// leaves out spaces and comments, and takes a backslash for an ordinary character.
func tokens(sql string) iter.Seq2[string, bool] {
	return func(yield func(string, bool) bool) {
		for sql != "" {
			var token, quote string
			switch c := sql[0]; {
			case c <= ' ':
				sql = sql[1:]
				continue
			case strings.HasPrefix(sql, "--"), strings.HasPrefix(sql, "/*"):
				sql = afterComment(sql)
				continue
			case c == '\'' || c == '"':
				quote = sql[:1]
			case c == '$':
				quote = dollarQuote.FindString(sql)
			}
			if quote == "" {
				n := max(wordLength(sql), 1)
				token, sql = sql[:n], sql[n:]
			} else if token, sql, _ = strings.Cut(sql[len(quote):], quote); quote == `"` {
				token, quote = quote+token, ""
			}
			if !yield(token, quote != "") {
				return
			}
		}
	}
}

// afterComment returns what follows the comment at the start of a text.
func afterComment(sql string) string {
	if sql[0] == '-' {
		return strings.TrimLeftFunc(sql, func(r rune) bool { return r != '\r' && r != '\n' })
	}
	for depth := 0; sql != ""; {
		switch {
		case strings.HasPrefix(sql, "/*"):
			depth, sql = depth+1, sql[2:]
		case strings.HasPrefix(sql, "*/"):
			if depth, sql = depth-1, sql[2:]; depth == 0 {
				return sql
			}
		default:
			sql = sql[1:]
		}
	}
	return ""
}

// wordLength returns the length of the word or number at the start of a text.
func wordLength[T string | []byte](text T) (n int) {
	for ; n < len(text); n++ {
		if c := text[n]; (c|0x20)-'a' >= 26 && c-'0' >= 10 && c != '_' && c != '$' && c < 0x80 {
			break
		}
	}
	return n
}

// isWord compares two words without regard to case.
func isWord[T string | []byte](word T, known string) bool {
	return len(word) == len(known) && strings.EqualFold(string(word), known)
}

// effects is what the text of a request may do when it runs.
type effects struct {
	sets               inputs
	resetsAll          bool
	prepares, executes bool
}

// effectsOf reads all words of a text, also those in quotes, which may be the body of a DO. Each request passes it.
func effectsOf(text []byte) (e effects) {
	for named := false; len(text) > 0; { // named: the name of a setting comes next
		n := wordLength(text)
		word := text[:n]
		if text = text[max(n, 1):]; n == 0 || named && (isWord(word, "local") || isWord(word, "session")) {
			continue
		}
		if named {
			e.addSetting(word, bytes.TrimSpace(text))
		}
		named = isWord(word, "set") || isWord(word, "reset") || isWord(word, "set_config") || isWord(word, "discard")
		e.prepares, e.executes = e.prepares || isWord(word, "prepare"), e.executes || isWord(word, "execute")
	}
	return e
}

// addSetting records the word after SET or the like. rest is the text after that word.
func (e *effects) addSetting(word, rest []byte) {
	switch next := rest[:wordLength(rest)]; {
	case isWord(word, "all"):
		e.resetsAll = true
	case isWord(word, "time") && isWord(next, "zone"):
		e.sets |= inTimeZone
	case isWord(word, "xml") && isWord(next, "option"):
		e.sets |= inXML
	case word[0] == '$':
		e.sets |= inReported
	default:
		e.sets |= inputNamed(string(word))
	}
}
