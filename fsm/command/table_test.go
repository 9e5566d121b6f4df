package command

import (
	"slices"
	"testing"
)

func TestOnlyTheCommandsOfAionDBPassWithoutTheGate(t *testing.T) {
	original := []string{"Noop", "AddNode", "RemoveNode", "AssignShard", "TransferShard", "UpdateConfig", "KvWrite"}
	for _, k := range kinds {
		later := !slices.Contains(original, k.name)
		gated := Needs([]byte(`{"`+k.name+`":{}}`)) == k.name
		if announced := slices.Contains(Later(), k.name); gated != later || announced != later {
			t.Errorf("%s: gated %v, announced %v, want %v", k.name, gated, announced, later)
		}
	}
}

func TestLaterKeysAreGatedByPrefix(t *testing.T) {
	before := laterKeys
	t.Cleanup(func() { laterKeys = before })
	laterKeys = []laterKey{{"Test", "a\n"}}
	// The byte 100 of "ad" begins with the digits of the byte 10.
	for key, want := range map[string]string{"a\n": "Test", "a\nb": "Test", "a": "", "ad": "", "": "", "ba\n": ""} {
		data, err := Encode(KvWrite{Key: []byte(key), Value: []byte("a\n")})
		if got := Needs(data); err != nil || got != want {
			t.Errorf("key %q needs %q (%v), want %q", key, got, err, want)
		}
	}
	if !slices.Contains(Later(), "Test") {
		t.Errorf("Later() = %q lacks the keys", Later())
	}
}
