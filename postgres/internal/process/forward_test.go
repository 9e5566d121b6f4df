package process

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
)

// forwarding is a log with a Forwarder.
type forwarding struct {
	*Forwarder
	t    *testing.T
	file *os.File
	out  strings.Builder
}

func newForwarding(t *testing.T, earlier string) *forwarding {
	file, err := os.OpenFile(filepath.Join(t.TempDir(), "log"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	check(t, err)
	t.Cleanup(func() { file.Close() })
	f := &forwarding{t: t, file: file}
	f.write(earlier)
	f.Forwarder = NewForwarder(file.Name(), hclog.New(&hclog.LoggerOptions{Output: &f.out, DisableTime: true}))
	return f
}

func (f *forwarding) write(text string) {
	_, err := f.file.WriteString(text)
	check(f.t, err)
}

// next returns what one call of Forward passes on.
func (f *forwarding) next() string {
	f.out.Reset()
	f.Forward(f.t.Context())
	return f.out.String()
}

func (f *forwarding) expect(want string) {
	f.t.Helper()
	if got := f.next(); got != want {
		f.t.Errorf("passed on %q, want %q", got, want)
	}
}

func TestForwarderKeepsLevelsAndEscapes(t *testing.T) {
	f := newForwarding(t, "LOG:  of an earlier start\n")
	f.expect("")
	f.write("[7] ERROR:  no table\n[7] STATEMENT:  SELECT 'PANIC:  \x1b[2J',\n\t'LOG:  %s\r'\n[8] LOG:  che")
	f.expect("[WARN]  [7] ERROR:  no table\n[WARN]  [7] STATEMENT:  SELECT 'PANIC:  \\x1b[2J',\n" +
		"[WARN]  \t'LOG:  %s\\r'\n")
	f.write("ckpoint\n[9] PANIC:  full\n")
	f.expect("[INFO]  [8] LOG:  checkpoint\n[ERROR] [9] PANIC:  full\n")
}

func TestForwarderFollowsRotation(t *testing.T) {
	f := newForwarding(t, "zero\n")
	f.write("one\n")
	f.expect("[INFO]  one\n")
	f.write("two\n")
	check(t, RotateLog(f.path, 1))
	f.write("longer than all before\n")
	f.expect("[INFO]  two\n[INFO]  longer than all before\n")

	check(t, os.WriteFile(f.path+rotatedSuffix, []byte(strings.Repeat("old\n", 20)), 0o600))
	check(t, f.file.Truncate(0)) // by hand
	f.write("three\n")
	f.expect("[INFO]  three\n")
}

func TestForwarderLimitsAFlood(t *testing.T) {
	f := newForwarding(t, "")
	flood := func(lines int) {
		var text strings.Builder
		for i := range lines {
			fmt.Fprintf(&text, "LOG:  line %06d\n", i)
		}
		f.write(text.String())
	}
	flood(forwardLines + 1)
	if got := strings.Count(f.next(), "\n"); got != forwardLines {
		t.Errorf("one call has passed on %d lines", got)
	}
	f.expect(fmt.Sprintf("[INFO]  LOG:  line %06d\n", forwardLines))

	for _, burst := range []int{forwardBacklog / 4, forwardBacklog / 20} { // more than the backlog, and less
		for range 3 {
			flood(burst)
			f.next()
		}
		warning, rest, _ := strings.Cut(f.out.String(), "\n")
		if !strings.Contains(warning, "omitted_bytes=") || !strings.HasPrefix(rest, "[INFO]  LOG:  line ") ||
			len(f.backlog) > forwardBacklog {
			t.Errorf("%d bytes wait after %q and %.40q", len(f.backlog), warning, rest)
		}
	}
	f.write("FATAL:  the last words\n")
	if f.Flush(); !strings.HasSuffix(f.out.String(), "\n[WARN]  FATAL:  the last words\n") {
		t.Error("the end of the log is missing")
	}
}
