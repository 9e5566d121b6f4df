package conf

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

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
