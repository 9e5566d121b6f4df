package aiontest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// tally counts what became of statements, so that a run shows how much it has compared.
type tally struct {
	accepted, failed, answers int
	corrected                 map[string]int            // by query
	worked                    map[string]bool           // by kind: whether its last statement has ever worked
	answered                  map[string]bool           // by query: whether it has ever had a row
	errors                    map[string]error          // by kind: the server's last error
	examples                  map[string]string         // by message: the first step that was refused
	refused                   map[string]map[string]int // by message and kind
}

func newTally() *tally {
	return &tally{corrected: map[string]int{}, worked: map[string]bool{}, answered: map[string]bool{},
		errors: map[string]error{}, examples: map[string]string{}, refused: map[string]map[string]int{}}
}

func (t *tally) add(st step, outcomes []outcome) {
	for i, o := range outcomes {
		s := st.statements[i]
		name := fmt.Sprintf("%s (%s)", s.sql, st.form)
		if s.kind != nil {
			name = s.kind.name
		}
		if st.transport == script && o.refusal() != nil {
			name = "a script with " + strings.Join(st.kindNames(), " and ")
		}
		switch refusal := o.refusal(); {
		case refusal != nil:
			if t.refused[refusal.Message] == nil {
				t.refused[refusal.Message], t.examples[refusal.Message] = map[string]int{}, transcript(st, outcomes)
			}
			t.refused[refusal.Message][name+", "+string(st.transport)]++
		case o.err != nil:
			t.failed++
			if s.kind != nil && t.errors[name] == nil {
				t.errors[name] = o.err
			}
		case o.done:
			t.accepted++
			if i+1 == len(outcomes) || st.statements[i+1].kind != s.kind {
				t.worked[name] = true
			}
		}
	}
}

// addAnswers notes the queries without any row, because their comparison proves little.
func (t *tally) addAnswers(all answers, corrected []question) {
	for _, q := range corrected {
		t.corrected[q.unnamed()]++
	}
	t.answers += len(all)
	for q, answer := range all {
		if q.sql[0] == '?' && !strings.HasSuffix(q.sql, " END") && !strings.HasPrefix(q.sql, "? SELECT * FROM public.") {
			sql := q.unnamed()
			t.answered[sql] = t.answered[sql] || len(answer) > 0 && !strings.HasPrefix(answer[0], "ERROR")
		}
	}
}

func (t *tally) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d statements worked, the server rejected %d, and %d answers were compared\n", t.accepted,
		t.failed, t.answers)
	b.WriteString("lookups in which the old server contradicted its own tables, and its successor did not:\n")
	for _, sql := range slices.Sorted(maps.Keys(t.corrected)) {
		fmt.Fprintf(&b, "  %3d %.100s\n", t.corrected[sql], sql)
	}
	b.WriteString("kinds that the server never completed, some of them on purpose:\n")
	for _, name := range slices.Sorted(maps.Keys(t.errors)) {
		if !t.worked[name] {
			fmt.Fprintf(&b, "  %s: %.110v\n", name, t.errors[name])
		}
	}
	b.WriteString("queries that never had a row:\n")
	for _, sql := range slices.Sorted(maps.Keys(t.answered)) {
		if !t.answered[sql] {
			fmt.Fprintf(&b, "  %s\n", sql)
		}
	}
	fmt.Fprintf(&b, "the cluster refused statements for %d reasons\n", len(t.refused))
	for _, message := range slices.Sorted(maps.Keys(t.refused)) {
		fmt.Fprintf(&b, "  %s\n", message)
		for _, name := range slices.Sorted(maps.Keys(t.refused[message])) {
			fmt.Fprintf(&b, "    %3d %s\n", t.refused[message][name], name)
		}
		fmt.Fprintf(&b, "    for example:\n%s", t.examples[message])
	}
	return b.String()
}
