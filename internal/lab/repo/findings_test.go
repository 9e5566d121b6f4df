package repo

import (
	"regexp"
	"strings"
	"testing"
)

// uncoded matches the ways to give the status a warning whose code is not in the list of internal/findings.
var uncoded = regexp.MustCompile(`\.Warnings(, [\w.]+)* = |\bWarnings: |\.SetWarning\(|Finding\{(Text: |Code: ")|` +
	`(codes\.Of|findings\.(New|Each)|\.Addf|warnings\.Add|\twarn)\("|findings\.(Database|Node|Embedder)Warning`)

// Plain warnings are for the engines and embedders of others. Ours only derive them from their findings.
func TestOurWarningsHaveCodes(t *testing.T) {
	warners := regexp.MustCompile(`^(aiondb|postgres|failover|` +
		`internal/(core|daemon|demodb|engines|leader|linked|overview|replog))/.*\.go$`)
	for _, file := range files(t) {
		if !warners.MatchString(file) || strings.HasSuffix(file, "_test.go") {
			continue
		}
		for i, line := range strings.Split(readFile(t, file), "\n") {
			if uncoded.MatchString(line) && !strings.Contains(line, ".Texts(") {
				t.Errorf("%s:%d: give this warning a code, and list that in internal/findings/codes.go", file, i+1)
			}
		}
	}
}
