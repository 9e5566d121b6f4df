package torture

import (
	"errors"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
)

func TestOnlyAnUnknownOutcomeRepeatsAnOrder(t *testing.T) {
	unknown, refused := &api.Error{Code: api.CodeUnknownOutcome}, &api.Error{Code: api.CodeRefused}
	for name, answers := range map[string][]error{
		"done":             {nil},
		"refused":          {refused},
		"unknown once":     {unknown, nil},
		"unknown, refused": {unknown, refused},
		"always unknown":   {unknown, unknown, unknown},
	} {
		given := 0
		err := settle(t.Context(), func() error { given++; return answers[min(given, len(answers))-1] })
		if given != len(answers) || !errors.Is(err, answers[len(answers)-1]) {
			t.Errorf("%s: given %d times: %v", name, given, err)
		}
	}
}
