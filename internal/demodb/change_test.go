package demodb

import (
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
)

// The text of a change is what people read in the log.
func TestChangeText(t *testing.T) {
	for want, c := range map[string]change{
		`{"put":"k","value":"a<b & \"c\""}`:   newPut("k", []byte(`a<b & "c"`)),
		`{"put":"k","value":""}`:              newPut("k", nil),
		`{"put":"k","value_base64":"//4="}`:   newPut("k", []byte{0xff, 0xfe}),
		`{"delete":"an \"odd\" key\n\u0001"}`: newDelete("an \"odd\" key\n\x01"),
	} {
		if got := string(c.text()); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		if got, err := parseChange([]byte(want)); err != nil || !reflect.DeepEqual(got, c) {
			t.Errorf("%s: got %+v, %v", want, got, err)
		}
	}
	long := strings.Repeat("k", MaxKeyLen+1)
	for _, bad := range []string{
		``, `null`, `{}`, `[]`, `{"put":"k"}`, `{"value":"v"}`, `{"delete":"k","value":"v"}`,
		`{"put":"k","delete":"k","value":"v"}`,
		`{"put":"k","value":"v","value_base64":""}`, `{"put":"k","value_base64":"?"}`, `{"put":"k","value":"v"} x`,
		`{"put":"` + long + `","value":""}`, `{"delete":"` + long + `"}`,
		`{"put":"k","value":"` + strings.Repeat("v", MaxValueLen+1) + `"}`,
	} {
		if c, err := parseChange([]byte(bad)); err == nil {
			t.Errorf("%.60s: got %+v, want an error", bad, c)
		}
	}
}

// The fast way to read a change agrees with the JSON package.
func FuzzChange(f *testing.F) {
	f.Add(newPut("k", []byte("v")).text())
	f.Add(newPut("k", []byte{0xff}).text())
	f.Add(newDelete("\\").text())
	f.Fuzz(func(t *testing.T, text []byte) {
		plain, ok := parsePlain(text)
		if !ok {
			return
		}
		var want change
		if err := json.Unmarshal(text, &want); err != nil || !reflect.DeepEqual(plain, want) {
			t.Fatalf("%q: got %+v, want %+v, %v", text, plain, want, err)
		}
	})
}

//test:long
func TestBadArguments(t *testing.T) {
	g := newGroup(t, 1)
	g.Start(1)
	g.Promote(1)
	for key, want := range map[string]error{"": ErrBadKey, strings.Repeat("k", MaxKeyLen+1): ErrBadKey,
		"\xff": ErrBadKey} {
		if _, err := g.DBs[1].Put(g.Context(), key, nil); !errors.Is(err, want) {
			t.Errorf("%q: %v", key, err)
		}
	}
	if _, err := g.DBs[1].Put(g.Context(), "k", make([]byte, MaxValueLen+1)); !errors.Is(err, ErrTooLarge) {
		t.Error(err)
	}
	g.put(1, strings.Repeat("k", MaxKeyLen), strings.Repeat("v", MaxValueLen))
	g.put(1, strings.Repeat("\x01", MaxKeyLen), strings.Repeat("\x01", MaxValueLen)) // the longest record
}
