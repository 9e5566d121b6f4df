package gate

import "strings"

// lexer divides SQL text into tokens where AionDB does. It tells only words, quoted texts and single other bytes
// apart. A text or a comment without its end takes the rest, and the server rejects it.
type lexer struct {
	sql string
	at  int
}

func isLetter(c byte) bool { return c == '_' || 'a' <= c|0x20 && c|0x20 <= 'z' }

func isWordByte(c byte) bool { return isLetter(c) || '0' <= c && c <= '9' }

// next returns the next token as it is written; "" at the end.
func (l *lexer) next() string {
	l.skipSpace()
	rest := l.sql[l.at:]
	n := min(1, len(rest))
	switch {
	case rest == "":
	case rest[0] == '\'', rest[0] == '"', rest[0] == '`':
		n = quotedBytes(rest, false)
	case strings.HasPrefix(rest, "E'"), strings.HasPrefix(rest, "e'"):
		n = 1 + quotedBytes(rest[1:], true)
	case rest[0] == '$':
		n = dollarQuotedBytes(rest)
	case isWordByte(rest[0]):
		n = wordBytes(rest)
	}
	l.at += n
	return rest[:n]
}

// skipSpace skips comments too. Outside of quotes, the server accepts a character beyond ASCII only if it is a space.
func (l *lexer) skipSpace() {
	for l.at < len(l.sql) {
		switch rest := l.sql[l.at:]; {
		case rest[0] <= ' ' || rest[0] >= 0x80:
			l.at++
		case strings.HasPrefix(rest, "--"), strings.HasPrefix(rest, "//"),
			rest[0] == '\\' && len(rest) > 1 && rest[1] != '_' && isLetter(rest[1]):
			line, _, _ := strings.Cut(rest, "\n")
			l.at += len(line)
		case strings.HasPrefix(rest, "/*"):
			l.at += commentBytes(rest)
		default:
			return
		}
	}
}

func wordBytes(s string) (n int) {
	for n < len(s) && isWordByte(s[n]) {
		n++
	}
	return n
}

// quotedBytes returns the length of the text that the first byte of s opens.
func quotedBytes(s string, backslashes bool) int {
	for i := 1; i < len(s); i++ {
		switch {
		case s[i] == '\\' && backslashes, s[i] == s[0] && i+1 < len(s) && s[i+1] == s[0]:
			i++
		case s[i] == s[0]:
			return i + 1
		}
	}
	return len(s)
}

// dollarQuotedBytes returns the length of $tag$…$tag$ at the start of s, or 1 for another dollar sign.
func dollarQuotedBytes(s string) int {
	n := 1 + wordBytes(s[1:])
	if n == len(s) || s[n] != '$' || n > 1 && !isLetter(s[1]) {
		return 1
	}
	tag := s[:n+1]
	if body, _, closed := strings.Cut(s[len(tag):], tag); closed {
		return 2*len(tag) + len(body)
	}
	return len(s)
}

// commentBytes returns the length of a block comment, with those that it nests.
func commentBytes(s string) int {
	for i, depth := 0, 0; i+1 < len(s); i++ {
		switch s[i : i+2] {
		case "/*":
			i, depth = i+1, depth+1
		case "*/":
			if i, depth = i+1, depth-1; depth == 0 {
				return i + 1
			}
		}
	}
	return len(s)
}

// identifier returns the name that a token stands for.
func identifier(token string) string {
	if len(token) < 2 || token[0] != '"' && token[0] != '`' {
		return strings.ToLower(token)
	}
	return strings.ReplaceAll(token[1:len(token)-1], token[:1]+token[:1], token[:1])
}
