package textinput

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/aiondb/aiondb-ha/internal/lab/resave"
)

func TestResavedFiles(t *testing.T) {
	const clean = "first line\n//base64 # kept\ngrüße 😀\n"
	r := rand.New(rand.NewPCG(1, 0))
	for range 1000 {
		raw := resave.File(r, clean, "# note", "// note")
		err := iotest.TestReader(NewReader(iotest.OneByteReader(bytes.NewReader(raw))), []byte(clean))
		if string(Unindent(raw)) != clean || err != nil {
			t.Fatalf("%q is read as %q; as a stream: %v", raw, Unindent(raw), err)
		}
	}
	long := NewReader(strings.NewReader("a\n" + strings.Repeat("b", MaxLineBytes+1)))
	if got, err := io.ReadAll(long); string(got) != "a\n" || err == nil {
		t.Errorf("too long a line: %d bytes, %v", len(got), err)
	}
	if got := Decode([]byte("\xff\xfe\x00\x00a\x00\x00\x00")); string(got) != "a" {
		t.Errorf("UTF-32: %q", got)
	}
}

func TestValues(t *testing.T) {
	for name, c := range map[string]struct {
		read func(string) (any, error)
		want map[string]string // an error begins with !
	}{
		"value": {func(s string) (any, error) { return Value(s), nil }, map[string]string{
			`"a # b" # c`: "a # b", "a#b": "a#b", "\u200ba\u00a0": "a", `"a`: `"a`, `"a"b"`: `"a"b"`, "http://a": "http://a"}},
		"list": {func(s string) (any, error) { return strings.Join(List(s), "|"), nil }, map[string]string{
			`["a:1", 'b:2']`: "a:1|b:2", "[::1]:1; [::2]:2,": "[::1]:1|[::2]:2", "a\nb": "a|b"}},
		"number": {func(s string) (any, error) { return Number(s, map[string]uint64{"kb": 1024}) }, map[string]string{
			"010": "10", "+1_500": "1500", "1 500": "1500", "1500.0": "1500", "1.5E3": "1500", "1.5 kB": "1536",
			"18446744073709551615": "18446744073709551615", "18446744073709551616": "!whole", "1.5": "!whole",
			"-1": "!whole", "1 2": "!whole", "0x10": "!whole", "1.000": "!thousands", "1,500": "!thousands"}},
		"milliseconds": {func(s string) (any, error) { return Duration(s, "ms") }, map[string]string{
			"250": "250ms", "1.5 S": "1.5s", "1.500s": "1.5s", "2 minutes": "2m0s", "1m30s": "1m30s", "0": "0s",
			"1.500": "!thousands", "1,5s": "!duration", "-1s": "!duration", "9999999h": "!duration", "1m30": "!duration"}},
		"duration": {func(s string) (any, error) { return Duration(s, "") }, map[string]string{"5": "!duration"}},
		"path": {func(s string) (any, error) { return Path(s, "/home/a") }, map[string]string{
			"~": "/home/a", "~/d": "/home/a/d", "${HOME}/d": "/home/a/d", "a/~/b$": "a/~/b$", "/d/$NODE": "!$NODE",
			"~/n${N}": "!${N}", "~no-such-user/d": "!home directory"}},
	} {
		for text, want := range c.want {
			got, err := c.read(text)
			cause, fails := strings.CutPrefix(want, "!")
			if fails != (err != nil) || fails && !strings.Contains(err.Error(), cause) || !fails && fmt.Sprint(got) != want {
				t.Errorf("%s %q: %v, %v; want %s", name, text, got, err, want)
			}
		}
	}
}

func FuzzText(f *testing.F) {
	for _, seed := range []string{"\xff\xfea\x00\r\x00", `["a", b] # c`, "1.5e3 ms", "1_000"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if bytes.ContainsRune(Unindent([]byte(text)), '\r') || !strings.Contains(text, Value(text)) {
			t.Fatal("a line end remains, or the value is not a part of the text")
		}
		streamed, err := io.ReadAll(NewReader(strings.NewReader(text)))
		if err != nil || !bytes.Equal(streamed, Unindent([]byte(text))) {
			t.Fatalf("as a stream: %q, %v", streamed, err)
		}
		for _, line := range Lines([]byte(text)) {
			List(line.Value)
		}
		if d, err := Duration(text, "ms"); err == nil {
			if again, err := Duration(d.String(), ""); d < 0 || err == nil && again != d {
				t.Fatalf("%s is read again as %s", d, again)
			}
		}
	})
}
