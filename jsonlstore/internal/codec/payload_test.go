package codec

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/testkit"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore/storetest"
)

// checkPayload encodes a payload in a line, then decodes it with encoding/json and
// with both functions of this package. It returns the line up to its checksum.
func checkPayload(t *testing.T, data []byte) string {
	t.Helper()
	want := &raft.Log{Index: 5, Term: 2, Data: data}
	line := AppendLine(nil, want, 0, 0)
	if limit := (Rules{MaxEntry: len(data)}).MaxLen(); len(line) > limit {
		t.Fatalf("the payload %.200q of %d bytes takes a line of %d, more than %d", data, len(data), len(line), limit)
	}
	if bytes.Contains(line, bytes.Repeat([]byte{' '}, vfs.SectorSize)) || bytes.IndexByte(line, 0) >= 0 {
		t.Fatalf("the payload %.200q leaves a sector blank", data)
	}
	testkit.CheckLine(t, line, want)
	if !agree(t, line) {
		t.Errorf("%.200q is not read by parseWritten", line)
	}
	var got raft.Log
	if err := (Rules{}).Entry(line, want.Index, &got); err != nil || !storetest.Same(&got, want) {
		t.Fatalf("%.200q was decoded as %.200q, %v; want %.200q", line, got.Data, err, data)
	}
	return strings.TrimPrefix(string(line[:len(line)-1-crcTailLen]), `{"index":5,"term":2,"command":`)
}

func TestPayloads(t *testing.T) {
	for data, want := range map[string]string{
		`{"op":"set","n":1}`:  `{"op":"set","n":1}`,
		`"Noop"`:              `"Noop"`,
		`"text"`:              `"text"`,
		`42`:                  `42`,
		`null`:                `null`,
		``:                    `"","encoding":"text"`,
		`set x 1`:             `"set x 1","encoding":"text"`,
		`{"a": 1}`:            `"{\"a\": 1}","encoding":"text"`,
		"{}\n":                `"{}\n","encoding":"text"`,
		"a\tb\\\r\n":          `"a\tb\\\r\n","encoding":"text"`,
		`007`:                 `"007","encoding":"text"`,
		`grüße`:               `"grüße","encoding":"text"`,
		"\x00":                `"AA==","encoding":"base64"`,
		"a\x7f":               `"YX8=","encoding":"base64"`,
		"a\u0085":             `"YcKF","encoding":"base64"`,
		"\"\xff\"":            `"Iv8i","encoding":"base64"`,
		"gr\xfc\xdfe":         `"Z3L832U=","encoding":"base64"`,
		"0123456789\x1b[31m!": `"MDEyMzQ1Njc4ORtbMzFtIQ==","encoding":"base64"`,
	} {
		if got := checkPayload(t, []byte(data)); got != want {
			t.Errorf("%q is encoded as %s, want %s", data, got, want)
		}
	}
	if got, want := checkPayload(t, nil), `null,"encoding":"nil"`; got != want {
		t.Errorf("nil is encoded as %s, want %s", got, want)
	}
}

// TestPayloadsWithManyEscapes checks the maximum length of a line: a long text of
// quotes must be written in base64.
func TestPayloadsWithManyEscapes(t *testing.T) {
	for _, n := range []int{1, 300, 600, 700, 5000, 100_000} {
		got := checkPayload(t, []byte(strings.Repeat("\"\n", n)))
		if isText := strings.HasSuffix(got, `"text"`); isText != (n <= 300) {
			t.Errorf("%d quotes and newlines: %.100s", n, got)
		}
	}
}

// TestPayloadsWithLongBlanks covers runs of spaces around the length at which one
// is escaped, and payloads that already contain such escapes.
func TestPayloadsWithLongBlanks(t *testing.T) {
	for _, form := range []string{`"%s"`, `{"a":"x%s","b":["%[1]s"]}`, `%s`, `say "%s"`} {
		for _, n := range []int{blankRun - 2, blankRun - 1, blankRun, blankRun + 1, 2*blankRun - 1, 2 * blankRun, 5000} {
			for _, front := range []string{"", escapedBlank, `\\`, "x"} {
				for _, end := range []string{"", escapedBlank, `\` + escapedBlank, " u0020"} {
					checkPayload(t, fmt.Appendf(nil, form, front+strings.Repeat(" ", n)+end))
				}
			}
		}
	}
	got := checkPayload(t, []byte(`"`+strings.Repeat(" ", blankRun)+`"`))
	if want := `"` + strings.Repeat(" ", blankRun-1) + escapedBlank + `"`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// TestTextsInBlocks has escapes at random positions, few or many, in texts around the
// lengths that are processed in blocks.
//
//test:long
func TestTextsInBlocks(t *testing.T) {
	rng := rand.New(rand.NewPCG(8, 8))
	escaped := []byte("\"\\\n\r\t")
	for range 5_000 {
		data := bytes.Repeat([]byte("text é "), 1+rng.IntN(50))
		for at := rng.IntN(len(data)); at < len(data); at += 1 + rng.IntN(1+rng.IntN(100)) {
			if data[at] < 0x80 {
				data[at] = escaped[rng.IntN(len(escaped))]
			}
		}
		if got := checkPayload(t, data); !strings.HasSuffix(got, `"text"`) {
			t.Fatalf("%q is encoded as %s", data, got)
		}
		bad := bytes.Clone(data)
		bad[rng.IntN(len(bad))] = byte(rng.IntN(' '))
		checkPayload(t, bad)
	}
}

// TestEscapeText compares escapeText with the implementation for other CPUs.
//
//test:long
func TestEscapeText(t *testing.T) {
	rng := rand.New(rand.NewPCG(4, 4))
	const plain = "plain text in 世界, é"
	rejected := 0
	for range 50_000 {
		text := make([]byte, 1+rng.IntN(1+rng.IntN(1500)))
		density := rng.Float64()
		density *= density
		for i := range text {
			if text[i] = plain[rng.IntN(len(plain))]; rng.Float64() < density {
				text[i] = "\"\\\n\r\t"[rng.IntN(5)]
			}
		}
		if rng.IntN(3) == 0 {
			text[rng.IntN(len(text))] = byte(rng.Uint32())
		}
		var out [2][]byte
		for i, escape := range []func(out, text []byte) int{escapeText, escapeTextInGo} {
			room := make([]byte, maxLineLen(len(text)))
			out[i] = room[:escape(room, text)]
		}
		if !bytes.Equal(out[0], out[1]) {
			t.Fatalf("%q is escaped as\n%q, want\n%q", text, out[0], out[1])
		}
		if len(out[0]) == 0 {
			rejected++
		}
	}
	if rejected < 1000 || rejected > 25_000 {
		t.Errorf("%d texts are rejected: the test has no effect", rejected)
	}
}

// TestDecodeText compares decodeText with encoding/json, for valid and invalid strings.
// Unlike encoding/json, it accepts control characters.
func TestDecodeText(t *testing.T) {
	rng := rand.New(rand.NewPCG(9, 9))
	pieces := []string{`\n`, `\\`, `\"`, "plain text", "n", escapedBlank}
	bad := []string{`"`, "\x01", `\`, `\u00`, `\x`, `\N`, `\~`, "\\\xae", "\\\xff"}
	accepted := 0
	for n := range 20_000 {
		var text []byte
		badAt := rng.IntN(120)
		for i := range 60 {
			if i == badAt {
				text = append(text, bad[rng.IntN(len(bad))]...)
			}
			text = append(text, pieces[rng.IntN(len(pieces)-n%2)]...)
		}
		got, ok := decodeText(text)
		var want string
		valid := bytes.ReplaceAll(text, []byte("\x01"), []byte(`\u0001`))
		if err := json.Unmarshal(fmt.Appendf(nil, `"%s"`, valid), &want); (err == nil) != ok || string(got) != want {
			t.Fatalf("%q is decoded as %q, %v; want %q, %v", text, got, ok, want, err)
		}
		if ok {
			accepted++
		}
	}
	if accepted < 5000 || accepted > 15_000 {
		t.Errorf("%d texts are accepted: the test has no effect", accepted)
	}
}

// TestFieldAfterText reads lines with a field that later versions may write after the
// command. The value is not a part of a long text.
func TestFieldAfterText(t *testing.T) {
	for _, data := range []string{"short", strings.Repeat("long ", 100), strings.Repeat("line\n", 100)} {
		text, err := json.Marshal(data)
		if err != nil {
			t.Fatal(err)
		}
		for _, later := range []string{`"x"`, `"\n"`, `7`} {
			line := fmt.Appendf(nil, `{"index":3,"term":1,"command":%s,"later":%s,"encoding":"text"`, text, later)
			line = AppendCRC(line, 0)
			var got [2]raft.Log
			p, err := Rules{}.Parse(line)
			if err == nil {
				err = p.Fill(&got[0])
			}
			if err = errors.Join(err, Rules{}.Entry(line, 3, &got[1])); err != nil ||
				string(got[0].Data) != data || string(got[1].Data) != data {
				t.Errorf("%s: %v, %q", line, err, got)
			}
		}
	}
}

// randomPayload returns a random payload, typical or not.
func randomPayload(rng *rand.Rand) []byte {
	pieces := []string{`{"op":"set","key":"k","value":"`, `"}`, "a line of text\n", strings.Repeat(" ", 200),
		escapedBlank, `\`, `"`, "é", "\x00", "\xff", "[1,2,3,", "]", "}"}
	var data []byte
	for range rng.IntN(6) {
		data = append(data, pieces[rng.IntN(len(pieces))]...)
	}
	return data
}

func TestRandomPayloads(t *testing.T) {
	testkit.Sequential(t)
	rng := rand.New(rand.NewPCG(5, 5))
	for range 20_000 {
		checkPayload(t, randomPayload(rng))
	}
}

// FuzzPayload checks that every payload is unchanged after encoding and decoding,
// and that encoding/json can read the line.
func FuzzPayload(f *testing.F) {
	rng := rand.New(rand.NewPCG(6, 6))
	for range 50 {
		f.Add(randomPayload(rng))
	}
	f.Fuzz(func(t *testing.T, data []byte) { checkPayload(t, data) })
}

// TestEarlierVersionsLines reads lines of earlier versions of this package with
// payloads that are not AionDB commands.
func TestEarlierVersionsLines(t *testing.T) {
	for _, data := range [][]byte{nil, {}, []byte("any"), []byte(`{"a":1}`), {0xff}, bytes.Repeat([]byte{7}, 1000)} {
		text := []byte(`{"index":3,"term":1,"command":"Noop","type":"command"`)
		if data != nil {
			text = fmt.Appendf(text, `,"data":"%s"`, base64.StdEncoding.EncodeToString(data))
		}
		line := append(AppendCRC(text, 0), '\n')
		if !agree(t, line) {
			t.Errorf("%.200q is not read by parseWritten", line)
		}
		want := &raft.Log{Index: 3, Term: 1, Data: data}
		var got raft.Log
		if err := (Rules{}).Entry(line, 3, &got); err != nil || !storetest.Same(&got, want) {
			t.Errorf("%.200q is %.200q, %v", line, got.Data, err)
		}
	}
}

// TestLineWithoutChecksum accepts only lines that the AionDB crate could have written.
// Blanks between tokens can be a sector that was never written, which had the checksum.
func TestLineWithoutChecksum(t *testing.T) {
	foreign := Rules{Foreign: testkit.ForeignCommand}
	for text, want := range map[string]bool{
		`{"index":1,"term":1,"command":"Noop"}`:                                    true,
		`{"index":1,"term":1,"command":"Noop"` + strings.Repeat(" ", 512) + `}`:    false,
		`{"index":1,"term":1,"command":"AAAA"}`:                                    false,
		`{"index":1,"term":1,"command":"Noop","encoding":"text"}`:                  false,
		`{"index":1,"term":1,"command":"Noop","type":"configuration","data":"AA"}`: false,
	} {
		if _, err := foreign.Parse([]byte(text)); (err == nil) != want {
			t.Errorf("%.80s: %v, want it accepted: %v", text, err, want)
		}
		if _, err := (Rules{}).Parse([]byte(text)); err == nil {
			t.Errorf("%.80s is accepted without WithForeignCommands", text)
		}
	}
}
