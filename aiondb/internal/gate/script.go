package gate

import (
	"regexp"
	"slices"
	"strings"
)

// The tags with which a server completes the statements about savepoints.
const (
	tagSavepoint = "SAVEPOINT"
	tagRelease   = "RELEASE"
	tagRollback  = "ROLLBACK" // also of a whole transaction
)

// Why the gate refuses a text.
const (
	refusedIndirect = "a savepoint inside DO, a function or a statement that EXECUTE runs would not survive a failover, " +
		"because AionDB does not log a rollback to it: send SAVEPOINT and ROLLBACK TO as statements of their own"
	refusedRole = "the nodes log in with this role, and changing it would cause a failover: drop only the roles of " +
		"former clusters, which `aiondb-ha release` names"
	refusedCopy = "a rollback in a script with COPY would not survive a failover, because AionDB does not log it: " +
		"send COPY as a statement of its own"
)

// part is consecutive statements of a script. Only the last one may be about a savepoint.
type part struct {
	sql string
	effects
}

// effects is what the gate must know about some statements. Most have the zero value.
type effects struct {
	tag, savepoint string // of a last statement that is about a savepoint
	ends, commits  bool   // a statement may end the transaction, or commit it
	copies         bool
	block          bool   // a statement is a DO
	snapshots      bool   // a statement is a CHECKPOINT
	roles          bool   // a statement alters or drops roles
	defines        bool   // a statement changes the catalog
	forgotten      string // what a statement creates and a start forgets
	refusal        string
}

// leadingTokens is how many tokens of a statement tell what it is.
const leadingTokens = 8

// statement is a statement's first tokens.
type statement struct {
	tokens [leadingTokens]string
	count  int
}

// is reports whether a statement begins with some words. "" stands for any token.
func (s *statement) is(words ...string) bool {
	for i, word := range words {
		if word != "" && !strings.EqualFold(s.tokens[i], word) {
			return false
		}
	}
	return true
}

// forgottenBy lists the statements whose effect AionDB keeps only in memory.
var forgottenBy = []struct {
	words []string
	what  string
}{
	{[]string{"create", "database"}, "databases besides default"},
	{[]string{"alter", "database"}, "the settings of databases"},
	{[]string{"alter", "system"}, "the settings of ALTER SYSTEM"},
	{[]string{"create", "extension"}, "extensions"},
	{[]string{"create", "text", "search"}, "text search objects"},
	{[]string{"create", "table", "", "of"}, "the link of a typed table to its type"},
	{[]string{"create", "table", "", ".", "", "of"}, "the link of a typed table to its type"},
	{[]string{"prepare", "transaction"}, "prepared transactions"},
}

var defining = []string{"create", "alter", "drop", "truncate", "reindex", "refresh", "grant", "revoke", "reassign"}

var largeObjectWriters = []string{"lo_create", "lo_creat", "lo_from_bytea", "lo_import", "lo_put", "lowrite"}

// savepointInBody matches a statement about a savepoint in the text of a procedure.
var savepointInBody = regexp.MustCompile(
	`(?i)([;'$\n]|\b(as|begin|then|else|loop))\s*(rollback(\s+(work|transaction))*\s+to|(release\s+)?savepoint)\s`)

// joint matches what stands between two texts that are concatenated.
var joint = regexp.MustCompile(`'+\s*\|\|\s*'+`)

// divide cuts a script after each statement about a savepoint. It returns at least one part. The function prepared
// tells whether a prepared statement is about a savepoint.
func divide(sql string, prepared func(name string) bool) (parts []part) {
	var s statement
	var e effects
	l, partStart, start := lexer{sql: sql}, 0, 0
	for more := true; more; {
		token := l.next()
		if more = token != ""; more && token != ";" {
			if s.count == 0 && e.tag != "" {
				parts, e, partStart = append(parts, part{sql[partStart:start], e}), effects{}, start
			}
			s.add(token, &e)
			continue
		}
		if s.count > 0 {
			e.add(&s, sql[start:l.at], prepared)
		}
		s, start = statement{}, l.at
	}
	parts = append(parts, part{sql[partStart:], e})
	for _, p := range parts {
		if p.refusal != "" {
			return []part{{sql, effects{refusal: p.refusal}}}
		}
		if p.copies && p.tag != "" && len(parts) > 1 {
			return []part{{sql, effects{refusal: refusedCopy}}}
		}
	}
	return parts
}

func (s *statement) add(token string, e *effects) {
	if s.count < leadingTokens {
		s.tokens[s.count] = token
	}
	s.count++
	same := func(name string) bool { return strings.EqualFold(name, token) }
	if len(token) > 2 && token[0]|0x20 == 'l' && slices.ContainsFunc(largeObjectWriters, same) {
		e.forgotten = "large objects"
	}
}

// add takes the effects of a statement with its whole text.
func (e *effects) add(s *statement, text string, prepared func(name string) bool) {
	last := s.tokens[min(s.count, leadingTokens)-1]
	to := func(token string) bool { return strings.EqualFold(token, "to") }
	switch {
	case s.is("savepoint"):
		e.tag, e.savepoint = tagSavepoint, identifier(last)
	case s.is("release"):
		e.tag, e.savepoint = tagRelease, identifier(last)
	case s.is("rollback") && slices.ContainsFunc(s.tokens[:], to):
		e.tag, e.savepoint = tagRollback, identifier(last)
	case s.is("rollback"), s.is("abort"):
		e.ends = true
	case s.is("commit"), s.is("end"), s.is("prepare", "transaction"):
		e.ends, e.commits = true, true
	case (s.is("drop") || s.is("alter")) && (s.is("", "role") || s.is("", "user")):
		e.roles = true
	case s.is("copy"):
		e.copies = true
	case s.is("checkpoint"):
		e.snapshots = true
	case s.is("execute"):
		if e.ends = true; prepared(identifier(s.tokens[1])) {
			e.refusal = refusedIndirect
		}
	case s.hasBody() && savepointInBody.MatchString(joint.ReplaceAllString(text[strings.Index(text, s.tokens[0]):], "")):
		e.refusal = refusedIndirect
	}
	e.block = e.block || s.is("do")
	e.defines = e.defines || slices.ContainsFunc(defining, func(word string) bool { return s.is(word) })
	for _, f := range forgottenBy {
		if s.is(f.words...) {
			e.forgotten = f.what
		}
	}
}

// hasBody reports whether a statement contains others, which run now or later.
func (s *statement) hasBody() bool {
	return s.is("do") || s.is("prepare") || s.is("create", "function") || s.is("create", "procedure") ||
		s.is("create", "or", "replace") && !s.is("", "", "", "view")
}
