package torture

import "testing"

func TestKeysOfOneRead(t *testing.T) {
	for read, want := range map[string]string{
		"k":            "k",
		"2k":           "2k", // typed quickly, or delayed by a network
		"2Kcq\n":       "2Kcq\n",
		"x":            "x", // it ends the choice of a node
		"\x1b[C":       "",  // an arrow key
		"\x1bOQ":       "",  // F2
		"kill -9 4711": "",  // a suggested command, pasted into the wrong terminal
	} {
		if got := string(typed([]byte(read))); got != want {
			t.Errorf("a read of %q counts as the keys %q, want %q", read, got, want)
		}
	}
}
