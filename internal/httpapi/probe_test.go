package httpapi

import "testing"

func TestParseLag(t *testing.T) {
	for text, want := range map[string]uint64{"0": 0, "1048576": 1 << 20, "16kB": 16 << 10, "1.5 MB": 3 << 19,
		"1GB": 1 << 30, "7B": 7, "99999999999TB": 1 << 63} {
		if got, err := parseLag(text); err != nil || got != want {
			t.Errorf("%q: %d, %v, want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"", "-1", "1s", "MB", "1e3", "NaN", "1\n"} {
		if got, err := parseLag(text); err == nil {
			t.Errorf("%q is accepted as %d", text, got)
		}
	}
}

// No text switches the limit off.
func FuzzParseLag(f *testing.F) {
	f.Add("18446744073709551615")
	f.Add("1.5MB")
	f.Fuzz(func(t *testing.T, text string) {
		if lag, _ := parseLag(text); lag == anyLag {
			t.Errorf("%q means no limit", text)
		}
	})
}
