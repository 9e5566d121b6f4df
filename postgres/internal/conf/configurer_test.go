package conf

import (
	"errors"
	"maps"
	"testing"
)

func TestSortOut(t *testing.T) {
	// a needs b, and c never works.
	try := func(v Values) error {
		if v["c"] != "" || v["a"] != "" && v["b"] == "" {
			return errors.New("no")
		}
		return nil
	}
	passed, refused := sortOut(Values{"old": "1"}, Values{"a": "1", "b": "1", "c": "1"}, try)
	if !maps.Equal(passed, Values{"a": "1", "b": "1"}) || !maps.Equal(refused, map[string]string{"c": "no"}) {
		t.Errorf("passed %v, refused %v", passed, refused)
	}
}
