package codec

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/logstore/storetest"
)

// TestQuickTimeKnowsTheCalendar compares quickTime with the library, on days that exist and on days that do not.
func TestQuickTimeKnowsTheCalendar(t *testing.T) {
	for _, year := range []int{0, 1, 1900, 1970, 2000, 2026, 2027, 2028, 2100, 9999} {
		for month := range 14 {
			for day := range 33 {
				text := fmt.Sprintf("%04d-%02d-%02dT23:59:59.5Z", year, month, day)
				want, err := time.Parse(time.RFC3339Nano, text)
				if got, ok := quickTime([]byte(`"` + text + `"`)); ok != (err == nil) || ok && !got.Equal(want) {
					t.Fatalf("%s is %v, %v; the library returns %v, %v", text, got, ok, want, err)
				}
			}
		}
	}
}

// somePayload returns text, JSON or neither, made of pieces that mean something to a decoder.
func somePayload(rng *rand.Rand) []byte {
	pieces := []string{"set a 1", `"`, `\`, "\n", "\r\n", "\t", "{", "}", "[", "]", ",", "é", "日本", "😀", "\u2028", "<&>",
		ByteOrderMark, textTail, crcField, escapedBlank, strings.Repeat(" ", blankRun-1), " ", "-1.5e+3", "0", "null", "true"}
	var text []byte
	for range rng.IntN(1 << rng.IntN(8)) {
		text = append(text, pieces[rng.IntN(len(pieces))]...)
	}
	values := []any{string(text), []any{string(text), nil}, map[string]any{string(text): text}, rng.NormFloat64()}
	switch value := values[rng.IntN(len(values))]; rng.IntN(5) {
	case 0:
		text, _ = json.Marshal(value)
	case 1:
		text, _ = json.MarshalIndent(value, "", "\t")
	case 2:
		text = append(text, 0xff)
	}
	return text
}

//test:long
func TestEveryWrittenLineTakesTheFastDecoder(t *testing.T) {
	rng := rand.New(rand.NewPCG(31, 12))
	entries := storetest.Samples()
	for day := range 8 * 366 {
		zone := time.FixedZone("", (rng.IntN(27)-12)*3600)
		l := someEntry(rng)
		l.Type, l.Data = raft.LogCommand, somePayload(rng)
		l.AppendedAt = time.Date(2024, 1, day, 0, 0, rng.IntN(86400), rng.IntN(1e9), zone).
			Truncate([]time.Duration{1, 100, time.Microsecond, time.Millisecond, time.Second}[rng.IntN(5)])
		if rng.IntN(4) == 0 {
			l.Extensions = somePayload(rng)
		}
		entries = append(entries, l, someEntry(rng))
	}
	for _, l := range entries {
		l.Index = min(max(l.Index, 1), logstore.MaxIndex)
		line := AppendLine(nil, l, rng.Uint64N(2)*l.Index, rng.Uint64N(2)*rng.Uint64N(l.Index))
		if !agree(t, line) {
			t.Fatalf("the fast decoder refuses %.2000q", line)
		}
	}
}

// BenchmarkQuotedText reads JSON with white space, which is stored as a text with many escaped quotes.
func BenchmarkQuotedText(b *testing.B) {
	for _, size := range []int{8, 256} {
		for _, ext := range []int{0, 100} {
			l := raft.Log{Index: 1, Data: bytes.Repeat([]byte(`"name": "value", `), size), Extensions: make([]byte, ext)}
			line := AppendLine(nil, &l, 0, 0)
			b.Run(fmt.Sprintf("data=%d/ext=%d", len(l.Data), ext), func(b *testing.B) {
				for b.Loop() {
					if err := (Rules{}).Entry(line, 1, &l); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
