package conf

import (
	"slices"
	"strings"
	"testing"
)

func FuzzIncludedByRules(f *testing.F) {
	for text, want := range map[string]string{
		"host @dbs,app @conf.d/staff all md5 # @no\r\n":   "dbs|conf.d/staff",
		"host all \"@quoted\",@\"a b#\" all md5":          "a b#",
		"include_dir \"rules d\" # x\ninclude \\\nmore\n": "rules d|more",
		"map alice@example.org @\n":                       "",
	} {
		if f.Add(text); strings.Join(includedByRules(text), "|") != want {
			f.Errorf("%q includes %q, want %q", text, includedByRules(text), want)
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		if slices.Contains(includedByRules(text), "") {
			t.Errorf("%q includes an empty name", text)
		}
	})
}
