package codec

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/testkit"
	"github.com/aiondb/aiondb-ha/logstore/storetest"
)

// agree checks that parseAny accepts every line that parseWritten accepts,
// with the same result.
func agree(t *testing.T, text []byte) (taken bool) {
	t.Helper()
	p, ok := parseWritten(text)
	if !ok {
		return false
	}
	var a, b raft.Log
	if !p.entry(&a) {
		return false // parseAny must decide
	}
	q, err := Rules{}.parseAny(text)
	if err != nil {
		t.Fatalf("%q is accepted, but parseAny returns %v", text, err)
	}
	same := p.Index == q.Index && p.Term == q.Term && bytes.Equal(p.command, q.command) && p.typ == q.typ &&
		p.typed == q.typed && p.encoding == q.encoding &&
		bytes.Equal(p.data, q.data) && (p.data == nil) == (q.data == nil) && bytes.Equal(p.ext, q.ext) &&
		(p.ext == nil) == (q.ext == nil) &&
		bytes.Equal(p.at, q.at) && p.Commit == q.Commit && p.Batch == q.Batch && p.Summed == q.Summed
	if !same {
		t.Fatalf("%q is %+v, but parseAny returns %+v", text, p, q)
	}
	if err := q.Fill(&b); err != nil {
		t.Fatalf("%q is decoded, but fill returns %v", text, err)
	}
	if !storetest.Same(&a, &b) {
		t.Fatalf("%q is %+v, but parseAny returns %+v", text, a, b)
	}
	return true
}

// resum returns a changed line with a correct checksum.
func resum(line []byte) []byte {
	if len(line) <= crcTailLen {
		return line
	}
	return append(AppendCRC(bytes.Clone(line[:len(line)-crcTailLen-1]), 0), '\n')
}

func someEntry(rng *rand.Rand) *raft.Log {
	l := &raft.Log{Index: 1 + rng.Uint64()>>rng.IntN(64), Term: rng.Uint64() >> rng.IntN(64),
		Type: raft.LogType(rng.IntN(8))}
	if l.Index == 0 {
		l.Index = 1
	}
	raw := make([]byte, rng.IntN(70))
	for i := range raw {
		raw[i] = byte(rng.Uint32())
	}
	switch rng.IntN(6) {
	case 0:
		l.Data = raw
	case 1:
		l.Type, l.Data = 0, fmt.Appendf(nil, `{"KvWrite":{"key":%s,"value":%s}}`, list(raw[:len(raw)/2]),
			list(raw[len(raw)/2:]))
	case 2:
		l.Type, l.Data = 0, fmt.Appendf(nil, `{"KvWrite":{"key":%s,"value":null}}`, list(raw))
	case 3:
		l.Type, l.Data = 0, fmt.Appendf(nil, `{"UpdateConfig":{"key":%q,"value":"a}}b%s"}}`, `x",y\`,
			strings.Repeat(" ", rng.IntN(600)))
	case 4:
		l.Type, l.Data = 0, fmt.Appendf(nil, `{"RemoveNode":{"node_id":%d}}`, l.Term)
	}
	if rng.IntN(3) == 0 {
		l.Extensions = raw
	}
	switch rng.IntN(4) {
	case 0:
		l.AppendedAt = time.Unix(rng.Int64N(1<<33), rng.Int64N(1e9)).UTC()
	case 1:
		l.AppendedAt = time.Unix(rng.Int64()>>rng.IntN(40), 0).UTC()
	}
	return l
}

func list(b []byte) string { return strings.ReplaceAll(fmt.Sprint(ints(b)), " ", ",") }

func ints(b []byte) (n []int) {
	for _, c := range b {
		n = append(n, int(c))
	}
	return n
}

// TestBothReadersAgree decodes unchanged lines, lines with a few changed bytes, and
// such lines with a corrected checksum.
func TestBothReadersAgree(t *testing.T) {
	testkit.Sequential(t)
	rng := rand.New(rand.NewPCG(7, 7))
	interesting := []byte(`"\/{}[],:0129aAzZ+-.TZ=` + "\n \x00\x7f\x80")
	taken := 0
	const rounds = 30_000
	for range rounds {
		l := someEntry(rng)
		line := AppendLine(nil, l, rng.Uint64N(3)*7, rng.Uint64N(2)*rng.Uint64N(l.Index))
		if agree(t, line) {
			taken++
		}
		bad := bytes.Clone(line)
		for range 1 + rng.IntN(2) {
			i, c := rng.IntN(len(bad)-1), interesting[rng.IntN(len(interesting))]
			switch rng.IntN(3) {
			case 0:
				bad[i] = c
			case 1:
				bad = append(bad[:i], bad[i+1:]...)
			case 2:
				bad = bytes.Join([][]byte{bad[:i], bad[i:]}, []byte{c})
			}
		}
		agree(t, bad)
		// parseWritten does not check the JSON in a command.
		if l.Type != raft.LogCommand {
			agree(t, resum(bad))
		}
	}
	if taken < rounds*3/4 {
		t.Errorf("parseWritten accepts only %d of %d lines", taken, rounds)
	}
	for _, text := range []string{
		`{"index":1,"term":1,"command":"Noop","type":"noop"`,
		`{"index":1,"term":1,"command":"Noop","future":{"a":{"b":1}}`, `{"index":01,"term":1,"command":"Noop"`,
		`{"index":0,"term":1,"command":"Noop"`, `{"index":1,"term":1,"command":"Noop","data":"AA=="`,
		`{"index":1,"term":1,"command":{"Future":{"a":{"b":1}}}`,
		`{"index":1,"term":1,"command":{"RemoveNode":{"node_id":3}},"future":"}"`,
		`{"index":1,"term":1,"command":"a\\\"b","future":"}"`,
		`{"index":1,"term":1,"command":null,"encoding":"nil","future":5`,
		`{"index":1,"term":1,"command":7,"encoding":"nil"`, `{"index":1,"term":1,"command":"a","encoding":"later"`,
		`{"index":1,"term":1,"command":"a","encoding":"base64"`,
		`{"index":1,"term":1,"command":"\u0041","encoding":"text"`,
		`{"index":1,"term":1,"command":"a","encoding":"text","type":"noop"`,
		`{"index":1,"term":1,"command":{"a":1},"encoding":"text"`, `{"index":5,"term":1,"command":"Noop","batch":5`,
		`{"index":5,"term":1,"command":"Noop","batch":4,"commit":3`,
		`{"index":5,"term":1,"command":"Noop","type":"9"`, `{"index":5,"term":1,"command":"Noop","type":"0"`,
		`{"index":5,"term":1,"command":"Noop","type":"1","data":"AB=="`,
		`{"index":5,"term":1,"command":"Noop","at":"2026-02-30T00:00:00Z"`,
		`{"index":5,"term":1,"command":"Noop","at":"2026-02-28T00:00:00.120Z"`,
		`{"index":5,"term":1,"command":"Noop","at":"0000-01-01T00:00:00Z"`,
		`{"index":5,"term":1,"command":"Noop","at":"2024-02-29T23:59:59.1Z"`,
	} {
		agree(t, append(AppendCRC([]byte(text), 0), '\n'))
	}
}

// FuzzLine decodes arbitrary lines. A valid entry must be the same after it is
// written again.
func FuzzLine(f *testing.F) {
	for _, l := range storetest.Samples() {
		if len(l.Data) < 1000 {
			f.Add(AppendLine(nil, l, 0, 0))
		}
	}
	f.Add(AppendLine(nil, &raft.Log{Index: 9}, 3, 7))
	f.Add([]byte(`{"index":1,"term":1,"command":{"New":{}}}`))
	f.Add([]byte(` {"term" : 1, "command":"Noop" , "index": 12 } `))
	f.Fuzz(func(t *testing.T, text []byte) {
		agree(t, text)
		p, err := Rules{Foreign: testkit.ForeignCommand}.parseAny(text)
		if err != nil {
			return
		}
		var l, again raft.Log
		if err := p.Fill(&l); err != nil {
			return
		}
		line := AppendLine(nil, &l, p.Commit, p.Batch)
		if bytes.IndexByte(line, '\n') != len(line)-1 {
			t.Fatalf("%q is not one line", line)
		}
		agree(t, line)
		q, err := Rules{}.parseAny(line)
		if err != nil {
			t.Fatalf("%q was written as %q: %v", text, line, err)
		}
		if err := q.Fill(&again); err != nil {
			t.Fatalf("%q was written as %q: %v", text, line, err)
		}
		if !storetest.Same(&l, &again) || q.Commit != p.Commit || q.Batch != p.Batch {
			t.Fatalf("%+v was decoded as %+v", l, again)
		}
	})
}
