package codec

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/testkit"
)

// wantCompact is IsCompactJSON implemented with encoding/json.
func wantCompact(data []byte) bool {
	var compact bytes.Buffer
	if !utf8.Valid(data) || json.Compact(&compact, data) != nil || !bytes.Equal(compact.Bytes(), data) {
		return false
	}
	depth, deepest := 0, 0
	for dec := json.NewDecoder(bytes.NewReader(data)); ; {
		token, err := dec.Token()
		if err != nil {
			return deepest <= maxCompactDepth
		}
		switch token {
		case json.Delim('{'), json.Delim('['):
			depth++
			deepest = max(deepest, depth)
		case json.Delim('}'), json.Delim(']'):
			depth--
		}
	}
}

func checkCompact(t *testing.T, data []byte) bool {
	t.Helper()
	got := IsCompactJSON(data)
	if want := wantCompact(data); got != want {
		t.Fatalf("isCompactJSON(%q) = %v, want %v", data, got, want)
	}
	return got
}

var compactSamples = []string{
	`{"KvWrite":{"key":[107,0,255,1],"value":[118,10,100,99,1,2,3,4]}}`, `{"KvWrite":{"key":[],"value":null}}`,
	`"Noop"`,
	`{"op":"set","key":"a\"b\\\u00e9\n","value":-12.5e+3,"more":[true,false,null,{},[],[[]],{"a":{"b":[{"c":0}]}}]}`,
	`0`, `-0.1E-9`, `12345678901234567890`, `[1,22,333,4444,55555,0,0,0,0,7]`, `[1,2,3,4,5,6,7,8,"x",9,10,11,12]`,
	`"grüße, 世界"`, `""`,
	`"` + strings.Repeat(`a \"quoted\" word\n`, 9) + `\u00e9\/` + strings.Repeat(`\\\"`, 40) + `"`,
	`[-1.5,0.25,1234.5,12.345678,0,10,1e3,1.5e3,100000000,{"a\"b":true,"c":false,"d":null,"e":7}]`,
}

func TestCompactJSON(t *testing.T) {
	for _, text := range compactSamples {
		if !checkCompact(t, []byte(text)) {
			t.Errorf("%s is rejected", text)
		}
	}
	for _, text := range []string{
		"", " ", "{", "[", "}", "]", "{}}", "[]]", "[}", "{]", `{"a"}`, `{"a":}`, `{"a":1,}`, `{,}`, `[,]`, `[1,]`,
		`[1 ,2]`, `{"a": 1}`, "{}\n", `01`, `-`, `-a`, `1.`, `.5`, `1e`, `1e+`, `+1`, `[00,1,2,3,4,5]`,
		`[1,02,3,4,5,6]`, `[{"a":1.,"b":0}]`, `[{"a":01.5,"b":0}]`, `[{"a":1.5.5,"b":0}]`, `[{"a":1..5,"b":0}]`,
		`[{"a":1.e5,"b":0}]`, `[{"a":falsy,"b":0}]`, `{"a" :1234567}`,
		`[1,,2,3,4,5,6]`, `[1234567,,2]`, `nul`, `nulls`, `truE`, `tru`, `Infinity`, `"`, `"a`,
		`"\x"`, `"\u12g4"`, `"\u123`, `"\`, "\"\n\"", "\"\x00\"", "\"\xff\"", "\"\xed\xa0\x80\"", `"a""b"`, `"a",`,
		"\ufeff1", `{"a":1"b":2}`, `{1:2}`,
	} {
		if checkCompact(t, []byte(text)) {
			t.Errorf("%q is accepted", text)
		}
	}
	for depth, want := range map[int]bool{maxCompactDepth: true, maxCompactDepth + 1: false} {
		for _, pair := range []string{"[]", "{}"} {
			open, end := strings.Repeat(pair[:1], depth), strings.Repeat(pair[1:], depth)
			if pair == "{}" {
				open = strings.Repeat(`{"a":`, depth-1) + "{"
			}
			if got := checkCompact(t, []byte(open+end)); got != want {
				t.Errorf("%d levels of %s: %v, want %v", depth, pair, got, want)
			}
		}
	}
}

// TestCompactJSONAfterChanges compares IsCompactJSON with encoding/json on JSON
// with a few changed bytes.
func TestCompactJSONAfterChanges(t *testing.T) {
	testkit.Sequential(t)
	rng := rand.New(rand.NewPCG(3, 9))
	interesting := []byte(`"\/{}[],:0129-+.eEunltrfa ` + "\n\x00\x1f\x7f\x80\xc3\xa9\xff")
	taken := 0
	for range 100_000 {
		data := []byte(compactSamples[rng.IntN(len(compactSamples))])
		for range rng.IntN(3) {
			i, c := rng.IntN(len(data)+1), interesting[rng.IntN(len(interesting))]
			switch rng.IntN(3) {
			case 0:
				data = bytes.Join([][]byte{data[:i], data[i:]}, []byte{c})
			case 1:
				data = append(data[:i], data[min(i+1, len(data)):]...)
			case 2:
				if i < len(data) {
					data[i] = c
				}
			}
		}
		if checkCompact(t, data) {
			taken++
		}
	}
	if taken < 30_000 || taken > 70_000 {
		t.Errorf("%d texts are compact JSON: the changes have no effect", taken)
	}
}

func FuzzCompactJSON(f *testing.F) {
	for _, text := range compactSamples {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, data []byte) { checkCompact(t, data) })
}
