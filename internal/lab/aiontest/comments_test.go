package aiontest

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var commentPattern = regexp.MustCompile(`^COMMENT ON .* IS '(.+)'$`)

// undoneComments returns the texts of the comments of a step, if an error has rolled back its implicit transaction.
func undoneComments(st step, outcomes []outcome) (texts []string) {
	failed := slices.ContainsFunc(outcomes, func(o outcome) bool { return o.err != nil })
	if !failed || st.transport != script && st.transport != pipeline {
		return nil
	}
	for _, s := range st.statements {
		if parts := commentPattern.FindStringSubmatch(s.sql); parts != nil {
			texts = append(texts, parts[1])
		}
	}
	return texts
}

// correctComments replaces the answers of before that show an undone comment, as those of a running AionDB do. The new
// answer must show none, and must have all other rows.
func correctComments(before, after answers, undone []string) (corrected []question) {
	wrong := func(row string) bool {
		return slices.ContainsFunc(strings.Split(row, "|"), func(text string) bool { return slices.Contains(undone, text) })
	}
	for q, rows := range before {
		lost := func(row string) bool { return !wrong(row) && !slices.Contains(after[q], row) }
		if slices.ContainsFunc(rows, wrong) && !slices.ContainsFunc(after[q], wrong) && !slices.ContainsFunc(rows, lost) {
			before[q], corrected = after[q], append(corrected, q)
		}
	}
	return corrected
}

func TestOnlyAnUndoneCommentMayVanish(t *testing.T) {
	statements := []statement{{sql: "COMMENT ON TABLE t IS 'new'"}, {sql: "COMMENT ON VIEW v IS 'view'"}}
	missing := errors.New("there is no view")
	for name, test := range map[string]struct {
		by      transport
		err     error
		after   []string
		differs bool
	}{
		"rolled back with its string":   {script, missing, []string{"other"}, false},
		"rolled back with its pipeline": {pipeline, missing, []string{"other"}, false},
		"the earlier text returns":      {script, missing, []string{"earlier", "other"}, false},
		"committed":                     {script, nil, []string{"other"}, true},
		"committed before the error":    {synced, missing, []string{"other"}, true},
		"another comment is lost":       {script, missing, nil, true},
		"another undone one appears":    {script, missing, []string{"other", "view"}, true},
	} {
		q := question{1, "SELECT description FROM pg_description"}
		before, after := answers{q: {"new", "other"}}, answers{q: test.after}
		st := step{transport: test.by, statements: statements}
		correctComments(before, after, undoneComments(st, []outcome{{true, nil}, {true, test.err}}))
		if found, _ := differences(before, after); (len(found) > 0) != test.differs {
			t.Errorf("%s: the differences are %q", name, found[1])
		}
	}
}
