package conf

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const (
	// hidden stands for a part of a value.
	hidden = "***"
	// minHiddenBytes spares words such as "on" and "not", without which a complaint makes no sense.
	minHiddenBytes = 4
)

var (
	// assignment matches the name in a line of settings, and a value that is well-formed or else the rest of the line.
	assignment = regexp.MustCompile(
		`(?m)^[ \t]*([\w.]*)[ \t]*=?[ \t]*(?:('(?:[^'\\\n]|\\.|'')*'|[^\s#']*)[ \t\r]*(?:#.*)?|(.*))$`)
	// ruleOptions matches a rule from its first option or from a method that has a password among its options.
	ruleOptions = regexp.MustCompile(`(?m)(=|\s(ldap|radius)\s)((?:"[^"\n]*"|[^#\n])*)`)
	// namesFile matches the settings whose values name files, libraries or locales. They are no credentials, and a
	// complaint about a missing one is of no use without its name.
	namesFile = regexp.MustCompile(`(?i)^(\w+_(file|dir|director(y|ies)|librar(y|ies))|lc_\w+|include\w*)$`)
	// separator matches where PostgreSQL may split a value or change it, as it does with %p in a command.
	separator = regexp.MustCompile(`%.?|[\s"'\\=,;]`)
)

// redacted is an error with another text.
type redacted struct {
	cause error
	text  string
}

func (e *redacted) Error() string { return e.text }

func (e *redacted) Unwrap() error { return e.cause }

// Redact removes the values of settings and the options of rules from an error that quotes PostgreSQL. They may be
// passwords, and more users can read the status and the event log than the settings. The values are those in the files
// of a data directory, and more. Redact looks for their words, because the server may complain in any language.
func Redact(err error, dir string, more Values) error {
	if err == nil {
		return nil
	}
	settings, _ := ReadSettings(dir, func(string) {})      // as far as it can be read
	rules, _ := os.ReadFile(filepath.Join(dir, RulesFile)) // likewise
	words := privateWords(settings+"\n"+more.lines(), more.WithRules("", "")+string(rules))
	return &redacted{err, hide(err.Error(), words)}
}

// privateWords returns the words to hide for the texts of the configuration files.
func privateWords(settings, rules string) []string {
	var values []string
	for _, found := range assignment.FindAllStringSubmatch(WithoutComments(settings), -1) {
		if !namesFile.MatchString(found[1]) {
			values = append(values, found[2], found[3])
		}
	}
	for _, found := range ruleOptions.FindAllStringSubmatch(WithoutComments(rules), -1) {
		values = append(values, found[3])
	}
	return slices.DeleteFunc(separator.Split(strings.Join(values, "\n"), -1), func(word string) bool {
		return len(word) < minHiddenBytes || word == "aiondb_ha" // the map in the node's own rules
	})
}

// hide replaces the words in a text, also where they overlap. A word of letters must not be part of a longer name.
func hide(text string, words []string) string {
	covered := make([]bool, len(text))
	inName := func(i int) bool { return i >= 0 && i < len(text) && (text[i] == '_' || isLetter(rune(text[i]))) }
	for _, word := range words {
		plain := strings.TrimFunc(word, isLetter) == ""
		for at := 0; at+len(word) <= len(text); at++ {
			if end := at + len(word); text[at:end] == word && !(plain && (inName(at-1) || inName(end))) {
				copy(covered[at:], slices.Repeat([]bool{true}, len(word)))
			}
		}
	}
	var out []byte
	for i, is := range covered {
		if !is {
			out = append(out, text[i])
		} else if i == 0 || !covered[i-1] {
			out = append(out, hidden...)
		}
	}
	return string(out)
}

func isLetter(r rune) bool { return 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' }
