package aiondb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/term"
)

const (
	// pidName is the file, in the directory of a child process, with its process ID.
	pidName = "aiondb.pid"
	// maxLineBytes limits a line of the server's output in the log. Longer ones are divided.
	maxLineBytes = 4 << 10
)

// errKilled is wrapped by the cause of a server that another program or the kernel has killed.
var errKilled = errors.New("signal: killed")

// process is a server at a private address.
type process struct {
	addr  string
	pid   int             // of a child process
	alive context.Context // ends with the server; the cause says how
	stop  func()          // ends the server, which has nothing to save

	inLogin atomic.Bool // the server may be waiting for the node
}

// spawn starts a server as a child process, without its HTTP API, which would write around the gate. It has
// its data in dir, and home as its working directory.
func spawn(bin string, env environment, home, dir string, login mirror.Login, log hclog.Logger) (*process, error) {
	addr, release, err := reservePort()
	if err != nil {
		return nil, err
	}
	out := &output{log: log}
	cmd := exec.Command(bin, "--no-observability")
	cmd.Dir, cmd.Env, cmd.SysProcAttr = home, env.forServer(dir, addr, login), childAttributes()
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = out, out, 2*pace.PatienceBrief
	alive, ended := context.WithCancelCause(context.Background())
	started := make(chan error)
	go func() {
		runtime.LockOSThread() // see childAttributes
		defer runtime.UnlockOSThread()
		defer release()
		err := cmd.Start()
		if started <- err; err == nil {
			_ = cmd.Wait() // ProcessState has the result
			err = fmt.Errorf("the server has ended (%v)%s", cmd.ProcessState, out.cause(cmd.ProcessState))
			if cmd.ProcessState.String() == errKilled.Error() {
				err = fmt.Errorf("the server has ended (%w)", errKilled)
			}
		}
		ended(err)
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start the server: %w", err)
	}
	pid := cmd.Process.Pid
	return &process{addr: addr, pid: pid, alive: alive, stop: func() {
		if alive.Err() == nil {
			_ = syscall.Kill(-pid, syscall.SIGKILL) // the whole group, in case the program is a script
		}
		<-alive.Done()
	}}, nil
}

// notePID writes the process ID to a directory. Only people and tools read it.
func (p *process) notePID(dir string) {
	_ = os.WriteFile(filepath.Join(dir, pidName), fmt.Appendln(nil, p.pid), 0o600)
}

// await returns when c has logged in, which a server allows after its recovery. A listener alone may be another
// program.
func (p *process) await(ctx context.Context, c *control) (err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(p.alive, func() { cancel(context.Cause(p.alive)) })()
	tick := time.NewTicker(pace.PollUrgent)
	defer tick.Stop()
	for {
		c.close()
		if c.first, err = new(net.Dialer).DialContext(ctx, "tcp", p.addr); err == nil {
			p.inLogin.Store(true)
			_, err = c.query(ctx, "BEGIN; ROLLBACK")
			if p.inLogin.Store(false); !errors.Is(err, syscall.ECONNREFUSED) {
				return err
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// output logs the lines of a server, and remembers its last error.
type output struct {
	log             hclog.Logger
	line            []byte
	last, lastError string
}

// Write implements io.Writer.
func (o *output) Write(text []byte) (int, error) {
	for _, b := range text {
		if b != '\n' {
			o.line = append(o.line, b)
		}
		if b == '\n' || len(o.line) >= maxLineBytes {
			o.flush()
		}
	}
	return len(text), nil
}

// flush logs a line, which usually has the form "TIME LEVEL text".
func (o *output) flush() {
	line := strings.TrimSpace(term.Safe(string(o.line)))
	if o.line = o.line[:0]; line == "" {
		return
	}
	_, rest, _ := strings.Cut(line, " ")
	word, text, _ := strings.Cut(strings.TrimSpace(rest), " ")
	level := hclog.LevelFromString(word)
	if level == hclog.NoLevel || level == hclog.Off {
		level, text = hclog.Warn, line
	}
	if o.last = text; level == hclog.Error {
		o.lastError = text
	}
	o.log.Log(level, text)
}

// cause returns the end of a sentence about a server that has ended.
func (o *output) cause(state *os.ProcessState) string {
	if o.flush(); state == nil || !state.Exited() || o.last == "" {
		return ""
	}
	return ": " + cmp.Or(o.lastError, o.last)
}
