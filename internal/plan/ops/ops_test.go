package ops

import (
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The kinds come from the source, so that a new one fails here until the table has all its pairs.
func TestTableHasEveryPair(t *testing.T) {
	source, err := os.ReadFile("ops.go")
	if err != nil {
		t.Fatal(err)
	}
	declared := func(text string) (all []Kind) {
		for _, m := range regexp.MustCompile(`Kind = "(.*?)"`).FindAllStringSubmatch(text, -1) {
			all = append(all, Kind(m[1]))
		}
		return all
	}
	stored, _, _ := strings.Cut(string(source), "// The operations that store nothing")
	if !slices.Equal(declared(stored), columns[:]) {
		t.Errorf("the columns are %q, and the stored operations %q", columns, declared(stored))
	}
	for _, wanted := range declared(string(source)) {
		for i, running := range columns {
			if table[wanted][i] == 0 {
				t.Errorf("the table does not say what %q does during %q", wanted, running)
			}
		}
	}
}

func TestAnswersNameWhatIsInTheWay(t *testing.T) {
	for wanted, row := range table {
		for i, a := range row {
			r := Running{{Kind: columns[i], Node: 4}}
			names := func(err error) bool { return err != nil && strings.Contains(err.Error(), r[0].String()) }
			if names(r.Start(wanted)) != (a == refuse || a == finish) || names(r.Step(wanted)) != (a == refuse || a == wait) {
				t.Errorf("%q during %q: start: %v; step: %v", wanted, columns[i], r.Start(wanted), r.Step(wanted))
			}
		}
	}
}

// Their owners rely on this, and do not ask before their steps.
func TestNothingHoldsUpAWayOut(t *testing.T) {
	for _, k := range columns {
		r := Running{{Kind: k}}
		if err := errors.Join(r.Step(Recovery), r.Step(Pause), r.Step(TimingReset), r.Start(Timing),
			r.Start(Recovery), r.Start(Pause), r.Start(TimingReset)); err != nil {
			t.Error(err)
		}
	}
}

// Any set of orders can be stored in one moment. One of them must be able to go on.
func TestOperationsDoNotWaitForEachOther(t *testing.T) {
	for set := 1; set < 1<<len(columns); set++ {
		var r Running
		for i, k := range columns {
			if set>>i&1 == 1 {
				r = append(r, Operation{Kind: k})
			}
		}
		if !slices.ContainsFunc(r, func(o Operation) bool { return r.Step(o.Kind) == nil }) {
			t.Errorf("all of these wait: %q", r)
		}
	}
}
