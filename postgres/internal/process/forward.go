package process

import (
	"bytes"
	"context"
	"errors"
	"os"
	"regexp"
	"slices"
	"syscall"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/term"
)

const (
	// forwardLines is how many lines one call of Forward passes on. At one call a second, that leaves room for the
	// node's own messages within the journal's default limit of 10,000 in 30 s.
	forwardLines = 250
	// forwardBacklog is how many bytes wait for later calls. Older ones are left out.
	forwardBacklog = 256 << 10
	// forwardMark is how many bytes identify the place up to which a file was read.
	forwardMark = 128
)

// severity finds the severity of a message, which follows a prefix of the operator's choice.
var severity = regexp.MustCompile(
	`\b(DEBUG|LOG|INFO|NOTICE|WARNING|ERROR|FATAL|PANIC|DETAIL|HINT|QUERY|CONTEXT|LOCATION|STATEMENT):  `)

// levels has the level for each severity. The others continue a message. Any client can cause a FATAL.
var levels = map[string]hclog.Level{"DEBUG": hclog.Debug, "LOG": hclog.Info, "INFO": hclog.Info, "NOTICE": hclog.Info,
	"WARNING": hclog.Warn, "ERROR": hclog.Warn, "FATAL": hclog.Warn, "PANIC": hclog.Error}

// Forwarder copies the server's log to that of the node. It reads the file, because a pipe with a slow reader would
// stop the server. Only one goroutine at a time may use it.
type Forwarder struct {
	path    string
	to      hclog.Logger
	offset  int64  // up to which the file was read
	mark    []byte // what it has before offset
	backlog []byte
	omitted int64 // bytes, since the last report
	cut     bool  // the backlog begins within a line that is left out
	level   hclog.Level
}

// NewForwarder returns a Forwarder for what is written to a log from now on.
func NewForwarder(path string, to hclog.Logger) *Forwarder {
	f := &Forwarder{path: path, to: to, level: hclog.Info}
	f.read(path)
	f.backlog, f.omitted, f.cut = nil, 0, false
	return f
}

// Forward passes on some of the lines that have not been passed on.
func (f *Forwarder) Forward(context.Context) { f.forward(forwardLines) }

// Flush passes on all that waits. Call it when the server has ended.
func (f *Forwarder) Flush() { f.forward(forwardBacklog) }

func (f *Forwarder) forward(lines int) {
	if !f.read(f.path) {
		f.read(f.path + rotatedSuffix)
		f.offset, f.mark = 0, nil
		f.read(f.path)
	}
	if f.cut {
		line, rest, ends := bytes.Cut(f.backlog, []byte("\n"))
		f.omitted, f.backlog, f.cut = f.omitted+int64(len(line)), rest, !ends
	}
	if f.omitted > 0 {
		f.to.Warn("PostgreSQL logs more than its node passes on: the file has the rest", "omitted_bytes", f.omitted,
			"file", f.path)
		f.omitted = 0
	}
	for range lines {
		line, rest, whole := bytes.Cut(f.backlog, []byte("\n"))
		if !whole {
			return
		}
		if found := severity.FindSubmatch(line); found != nil && line[0] != '\t' { // a tab continues a message
			if level, begins := levels[string(found[1])]; begins {
				f.level = level
			}
		}
		f.to.Log(f.level, term.SafeLines(string(line))) // it may have a client's text
		f.backlog = rest
	}
}

// read adds what is new in a file to the backlog. It reports false if the file does not continue what was read before.
func (f *Forwarder) read(path string) (continues bool) {
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0) // this process may be root
	if err != nil {
		return !errors.Is(err, os.ErrNotExist) // the next call tries again
	}
	defer file.Close()
	part := func(from, to int64) []byte {
		text := make([]byte, max(to-from, 0))
		n, _ := file.ReadAt(text, from) // the file may have been cut off meanwhile
		return text[:n]
	}
	size := fileSize(path)
	from := max(f.offset, size-forwardBacklog)
	text := part(from, size)
	if !bytes.Equal(part(f.offset-int64(len(f.mark)), f.offset), f.mark) {
		return false
	}
	if from > f.offset {
		f.omitted += from - f.offset + int64(len(f.backlog))
		f.backlog, f.mark, f.cut = nil, nil, true
	}
	f.offset, f.backlog = from+int64(len(text)), append(f.backlog, text...)
	f.mark = slices.Concat(f.mark, text[max(len(text)-forwardMark, 0):])
	f.mark = f.mark[max(len(f.mark)-forwardMark, 0):]
	if over := len(f.backlog) - forwardBacklog; over > 0 {
		f.omitted, f.backlog, f.cut = f.omitted+int64(over), f.backlog[over:], true
	}
	return true
}
