package daemon

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"syscall"

	"github.com/hashicorp/go-hclog"
)

// journal writes to the journal of systemd. Each line starts with its priority, so `journalctl -p warning` finds it;
// see sd-daemon(3).
type journal struct{ io.Writer }

// LogTo returns the journal if systemd has connected w to it, and otherwise w.
func LogTo(w io.Writer, getenv func(string) string) io.Writer {
	f, ok := w.(*os.File)
	if !ok {
		return w
	}
	info, err := f.Stat()
	if err != nil {
		return w
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	// A program that the service starts inherits the variable, but may write elsewhere.
	if !ok || getenv("JOURNAL_STREAM") != fmt.Sprintf("%d:%d", stat.Dev, stat.Ino) {
		return w
	}
	return journal{w}
}

// Write writes the error with which the program ends.
func (j journal) Write(text []byte) (int, error) { return j.LevelWrite(hclog.Error, text) }

// LevelWrite implements hclog.LevelWriter.
func (j journal) LevelWrite(level hclog.Level, text []byte) (int, error) {
	priority := "<6>" // informational
	switch level {
	case hclog.Error:
		priority = "<3>"
	case hclog.Warn:
		priority = "<4>"
	case hclog.Debug, hclog.Trace:
		priority = "<7>"
	case hclog.NoLevel, hclog.Info, hclog.Off:
	}
	var out []byte
	for line := range bytes.Lines(text) {
		out = append(append(out, priority...), line...)
	}
	if _, err := j.Writer.Write(out); err != nil {
		return 0, err
	}
	return len(text), nil
}
