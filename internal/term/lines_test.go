package term

import (
	"slices"
	"testing"
)

func TestWrapCountsColumns(t *testing.T) {
	bold := Colored().Bold("one")
	want := []string{bold + "  two", "/a/long/path", "end"}
	if got := Wrap(bold+"  two  /a/long/path end", 8); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSafeLinesKeepsOnlyLayout(t *testing.T) {
	if got := SafeLines("ä\tb\n\x1b[2J\r\u009b"); got != "ä\tb\n"+`\x1b[2J\r\u009b` {
		t.Errorf("got %q", got)
	}
}
