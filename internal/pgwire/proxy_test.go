package pgwire

import (
	"bytes"
	"slices"
	"testing"
)

// A parameter that a proxy sets is the only one of its name that the server sees.
func FuzzStartup(f *testing.F) {
	f.Add(Startup{version: protocolVersion, pairs: []string{"user", "a", "empty", "", "user", "b"}}.Bytes())
	f.Add([]byte("\x00\x00\x00\x0c\x00\x03\x00\x00\x00\x00\x00\x00"))
	f.Fuzz(func(t *testing.T, message []byte) {
		s, err := ReadStartup(bytes.NewReader(message))
		if err != nil || len(message) > maxStartup/2 {
			return
		}
		s = s.With("user", "other")
		again, err := ReadStartup(bytes.NewReader(s.Bytes()))
		if err != nil || again.Get("user") != "other" || !slices.Equal(again.pairs, s.pairs) {
			t.Errorf("%q has become %q, %v", s.pairs, again.pairs, err)
		}
	})
}

func FuzzTap(f *testing.F) {
	f.Add([]byte("body"), uint8(0))
	f.Add(make([]byte, 2*maxTapped), uint8(6))
	f.Fuzz(func(t *testing.T, body []byte, size uint8) {
		var got []string
		tap := Tap{Seen: func(kind byte, body []byte) { got = append(got, string(kind)+string(body)) }}
		for piece := range slices.Chunk(slices.Concat(Message('d', body), Message('c', nil), body), int(size)+1) {
			tap.Write(piece)
		}
		if want := []string{"d" + string(body[:min(len(body), maxTapped)]), "c"}; !slices.Equal(got[:2], want) {
			t.Errorf("%q, want %q first", got, want)
		}
	})
}
