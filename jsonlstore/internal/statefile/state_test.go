package statefile

import (
	"bytes"
	"encoding/json"
	"testing"
)

func FuzzResavedState(f *testing.F) {
	good := Encode(&State{Commit: 3, Values: map[string][]byte{"key": []byte("a b")}})
	var fields map[string]any
	_ = json.Unmarshal(good, &fields)
	sorted, _ := json.MarshalIndent(fields, "", "\t")
	if decodeResavedState(sorted) == nil {
		f.Fatalf("rejected: %s", sorted)
	}
	f.Add(sorted)
	f.Add(bytes.Replace(sorted, []byte("a b"), []byte("ab"), 1))
	f.Fuzz(func(t *testing.T, text []byte) {
		if st := decodeResavedState(text); st != nil && !st.Foreign && !bytes.Equal(Encode(st), good) {
			t.Fatalf("%q is read as another state", text)
		}
	})
}

// FuzzValue writes any value in a state file and reads it back.
func FuzzValue(f *testing.F) {
	for _, text := range []string{"", "text", `{"a":1}`, `{"a": 1}`, "\"\n", "\x00\xff", "5"} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		text := appendValue(nil, value)
		got, err := parseValue(text)
		if err != nil || !bytes.Equal(got, value) || !json.Valid(text) {
			t.Fatalf("%q is written as %s and read as %q, %v", value, text, got, err)
		}
	})
}
