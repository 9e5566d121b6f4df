package conf

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
)

// maxIncludes is how deep PostgreSQL follows included files.
const maxIncludes = 10

var includes = regexp.MustCompile(
	`(?mi)^[ \t]*(include_if_exists|include_dir|include)\b[ \t]*=?[ \t]*(?:'([^'\n]*)'|([^\s#']+)).*$`)

// ReadSettings returns the whole configuration in a data directory. visit receives the path of each file, and of each
// included directory.
func ReadSettings(dir string, visit func(string)) (string, error) {
	text, err := ReadFile(filepath.Join(dir, "postgresql.conf"), 0, visit)
	altered, _ := ReadFile(filepath.Join(dir, "postgresql.auto.conf"), 0, visit) // it need not exist
	return text + "\n" + altered, err
}

// Setting finds the value of a setting in a configuration file. The last one counts.
func Setting(text, name string) string {
	line := regexp.MustCompile(`(?mi)^[ \t]*` + name + `\b[ \t]*=?[ \t]*(?:'([^'\n]*)'|([^\s#']+))`)
	found := line.FindAllStringSubmatch(WithoutComments(text), -1)
	if len(found) == 0 {
		return ""
	}
	last := found[len(found)-1]
	return last[1] + last[2]
}

// WithoutComments returns the lines of a configuration file that may set something.
func WithoutComments(text string) string {
	return strings.Join(slices.DeleteFunc(slices.Collect(strings.Lines(text)), isComment), "")
}

// isComment reports whether a line sets nothing. Most lines are comments, and a pattern takes milliseconds for them.
func isComment(line string) bool {
	line = strings.TrimLeft(line, " \t\n")
	return line == "" || line[0] == '#'
}

// ReadFile returns a configuration file with the files that it includes in their places.
func ReadFile(path string, depth int, visit func(string)) (string, error) {
	if depth > maxIncludes {
		return "", fmt.Errorf("%s: too many files include each other", path)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	visit(path)
	var failed error
	expand := func(line string) string {
		found := includes.FindStringSubmatch(line)
		kind, name := strings.ToLower(found[1]), found[2]+found[3]
		if !filepath.IsAbs(name) {
			name = filepath.Join(filepath.Dir(path), name)
		}
		names := []string{name}
		if kind == "include_dir" {
			visit(name)
			names, _ = files.List(name, "", ".conf") // PostgreSQL reports a directory that it cannot read
			names = slices.DeleteFunc(names, func(name string) bool { return filepath.Base(name)[0] == '.' })
		}
		all := "# " + strings.TrimSpace(line)
		for _, name := range names {
			included, err := ReadFile(name, depth+1, visit)
			if kind == "include_if_exists" && errors.Is(err, os.ErrNotExist) {
				continue
			}
			failed = errors.Join(failed, err)
			all += "\n" + included
		}
		return all
	}
	var joined strings.Builder
	for line := range strings.Lines(string(text)) {
		if !isComment(line) {
			line = includes.ReplaceAllStringFunc(line, expand)
		}
		joined.WriteString(line)
	}
	return joined.String(), failed
}

const (
	// File has the cluster's settings, in the data directory. Backups and earlier releases read it too.
	File = "aiondb-ha.conf"
	// MainFile includes File, and RulesFile has the cluster's rules.
	MainFile, RulesFile = "postgresql.conf", "pg_hba.conf"

	include     = "include_if_exists = '" + File + "'"
	fileHead    = "# The cluster's settings. The node replaces any change: use `aiondb-ha postgres set`.\n"
	replicaHead = "# While this server is a replica:\n"
	rulesBegin  = "# BEGIN the cluster's rules. The node replaces any change: use `aiondb-ha postgres set`.\n"
	rulesEnd    = "# END the cluster's rules\n"
)

var (
	quote, unquote = strings.NewReplacer(`\`, `\\`, `'`, `''`), strings.NewReplacer(`\\`, `\`, `''`, `'`)

	settingLine = regexp.MustCompile(`(?m)^([\w.]+) = '(.*)'$`)
	ruleLine    = regexp.MustCompile(`(?m)^(.*)  # (` + regexp.QuoteMeta(RulePrefix) + `\S+?)\r?$`)
	// rulesBlock also matches after an editor has changed the ends of lines.
	rulesBlock = regexp.MustCompile(`(?sm)^` + regexp.QuoteMeta(strings.TrimSpace(rulesBegin)) + `.*?^` +
		regexp.QuoteMeta(strings.TrimSpace(rulesEnd)) + `\r?\n?`)
)

// Text returns the contents of File for values that are valid. forReplica overrides them.
func (v Values) Text(forReplica Values) string {
	text := fileHead + v.lines()
	if len(forReplica) > 0 {
		text += replicaHead + forReplica.lines()
	}
	return text
}

func (v Values) lines() string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(v)) {
		if !IsRule(name) {
			fmt.Fprintf(&b, "%s = '%s'\n", name, quote.Replace(v[name]))
		}
	}
	return b.String()
}

// WithInclude returns the text of MainFile with the line that includes File.
func WithInclude(text string) string {
	if strings.Contains("\n"+text, "\n"+include) {
		return text
	}
	return text + "\n" + include + "  # keep this last: the cluster's settings\n"
}

// WithRules returns the text of RulesFile with the rules among the values before all others. Only the rules in first
// come earlier, so that no rule of the cluster can lock out a node.
func (v Values) WithRules(text, first string) string {
	var block strings.Builder
	for _, name := range slices.Sorted(maps.Keys(v)) {
		if IsRule(name) {
			fmt.Fprintf(&block, "%s  # %s\n", v[name], name)
		}
	}
	if text = rulesBlock.ReplaceAllString(text, ""); block.Len() == 0 {
		return text
	}
	return first + rulesBegin + block.String() + rulesEnd + strings.ReplaceAll(text, first, "")
}

// Read returns the valid values in the files of a data directory.
func Read(dir string) Values {
	settings, _ := os.ReadFile(filepath.Join(dir, File)) // a missing file has none
	rules, _ := os.ReadFile(filepath.Join(dir, RulesFile))
	return parse(string(settings), string(rules))
}

func parse(settings, rules string) Values {
	v := Values{}
	settings, _, _ = strings.Cut(settings, "\n"+replicaHead)
	for _, found := range settingLine.FindAllStringSubmatch(settings, -1) {
		v[found[1]] = unquote.Replace(found[2])
	}
	for _, found := range ruleLine.FindAllStringSubmatch(rulesBlock.FindString(rules), -1) {
		v[found[2]] = found[1]
	}
	maps.DeleteFunc(v, func(name, value string) bool { return Validate(name, value) != nil })
	return v
}
