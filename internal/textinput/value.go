package textinput

import (
	"regexp"
	"strings"
)

// quotes are the pairs that shells, editors and word processors put around a value.
var quotes = [][2]string{{`"`, `"`}, {`'`, `'`}, {"“", "”"}, {"‘", "’"}, {"„", "“"}, {"`", "`"}}

var trailingComment = regexp.MustCompile(`(?s)[\s\p{Zs}](#|//\s|;\s).*`)

// isComment reports whether a trimmed line is a comment. Base64 can begin with two slashes,
// so they need a blank after them.
func isComment(line string) bool {
	line = strings.ReplaceAll(line, "\t", " ") + " "
	return line[0] == '#' || strings.HasPrefix(line, "// ") || strings.HasPrefix(line, "; ")
}

// Unquote removes blanks and one pair of quotes around text.
func Unquote(text string) string {
	text = Trim(text)
	if inner, rest, ok := cutQuoted(text); ok && rest == "" {
		return inner
	}
	return text
}

func cutQuoted(text string) (inner, rest string, ok bool) {
	for _, pair := range quotes {
		if after, opens := strings.CutPrefix(text, pair[0]); opens {
			inner, rest, ok = strings.Cut(after, pair[1])
			return Trim(inner), Trim(rest), ok
		}
	}
	return "", "", false
}

// Value is Unquote for text that may end in a comment. Docker passes both quotes and comments
// from a file of variables on to the program.
func Value(text string) string {
	text = Trim(text)
	if inner, rest, ok := cutQuoted(text); ok && (rest == "" || isComment(rest)) {
		return inner
	}
	return Trim(trailingComment.ReplaceAllString(text, ""))
}

// Line is a line of a file that is not blank.
type Line struct {
	Number int    // from 1
	Value  string // see Value; "" for a comment
}

// Lines returns the lines of a file with one value a line.
func Lines(raw []byte) (lines []Line) {
	for i, text := range strings.Split(string(Decode(raw)), "\n") {
		if text = Trim(text); isComment(text) {
			lines = append(lines, Line{Number: i + 1})
		} else if text != "" {
			lines = append(lines, Line{i + 1, Value(text)})
		}
	}
	return lines
}

// List splits text at commas, semicolons and blanks. The list may be in brackets, and each
// item in quotes.
func List(text string) (items []string) {
	if text = Trim(text); strings.HasPrefix(text, "[") && strings.HasSuffix(text, "]") {
		text = text[1 : len(text)-1]
	}
	for item := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' || r == ';' || IsBlank(r) }) {
		if item = Unquote(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}

// Bool reads a word for true or false, in any letter case.
func Bool(text string) (value, ok bool) {
	switch strings.ToLower(Value(text)) {
	case "true", "t", "1", "yes", "y", "on", "enabled", "enable":
		return true, true
	case "false", "f", "0", "no", "n", "off", "disabled", "disable":
		return false, true
	}
	return false, false
}
