// Package jobcopies runs three processes of an example with a job, and judges the steps that they print.
package jobcopies

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
)

const (
	copyEnv   = "AIONDB_LEADER_COPY"   // makes the test binary a copy of the example
	faultsEnv = "AIONDB_LEADER_FAULTS" // the number of kills and freezes

	// Patience bounds each wait.
	Patience = time.Minute
)

// Main runs the tests, or main if this process is a copy. Call it from TestMain.
func Main(m *testing.M, main func()) {
	if os.Getenv(copyEnv) == "" {
		os.Exit(m.Run())
	}
	go func() { // no copy outlives the test
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(1)
	}()
	main()
}

// Step is a line of the job. The job reads the time first and Err then, so its context had not ended at that time.
type Step struct {
	Node  int
	Token uint64
	At    time.Time
}

// process is a copy of the example.
type process struct {
	*exec.Cmd
	running, silent chan struct{}
}

// Copies is a cluster of the example. Its methods fail the test on errors.
type Copies struct {
	t         *testing.T
	Dir       string // the working directory
	args      []string
	processes map[int]*process

	mu    sync.Mutex
	steps []Step
	heard chan struct{} // holds a value after a new step
}

// New starts three copies with the flags -id, -nodes and args. At the end of the test it kills them, and fails if one
// has taken a step after a higher token's job had begun.
func New(t *testing.T, args ...string) *Copies {
	c := &Copies{t: t, Dir: t.TempDir(), processes: map[int]*process{}, heard: make(chan struct{}, 1),
		args: append(args, "-nodes", Addrs(t))}
	t.Cleanup(func() {
		for id := range c.processes {
			_ = c.End(id, os.Kill)
		}
		c.Must(judge(c.steps))
		t.Logf("%d steps, none after a higher token", len(c.steps))
	})
	for id := range 3 {
		c.Start(id + 1)
	}
	return c
}

// Addrs returns a list of three free addresses.
func Addrs(t *testing.T) string {
	return strings.Join([]string{freeport.Addr(t), freeport.Addr(t), freeport.Addr(t)}, ",")
}

// Faults returns the number of faults that the environment asks for.
func Faults(t *testing.T) int {
	faults, err := strconv.Atoi(cmp.Or(os.Getenv(faultsEnv), "4"))
	if err != nil || faults < 2 {
		t.Fatalf("%s=%s: want a number, at least 2", faultsEnv, os.Getenv(faultsEnv))
	}
	return faults
}

// Process returns the process of a copy.
func (c *Copies) Process(id int) *os.Process { return c.processes[id].Process }

// Must fails the test for an error.
func (c *Copies) Must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// Start starts a copy, and waits until it says that it is running.
func (c *Copies) Start(id int) {
	self, err := os.Executable()
	c.Must(err)
	cmd := exec.Command(self, append([]string{"-id", strconv.Itoa(id)}, c.args...)...) //nolint:gosec // the test itself
	p := &process{cmd, make(chan struct{}), make(chan struct{})}
	p.Dir, p.Env = c.Dir, append(os.Environ(), copyEnv+"=1", "SECRET="+strings.Repeat("k", 32), "GORACE=atexit_sleep_ms=0")
	_, err = p.StdinPipe()
	c.Must(err)
	out, err := p.StdoutPipe()
	c.Must(err)
	p.Stderr = p.Stdout
	c.Must(p.Start())
	c.processes[id] = p
	go func() {
		defer close(p.silent)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			if strings.HasSuffix(lines.Text(), " is running") {
				close(p.running)
			} else if err := c.note(id, lines.Text()); err != nil {
				c.t.Errorf("node %d: %s", id, lines.Text())
			}
		}
	}()
	select {
	case <-p.running:
	case <-p.silent:
		c.t.Fatalf("node %d has not started", id)
	}
}

func (c *Copies) note(id int, line string) (err error) {
	s, at := Step{Node: id}, ""
	if _, err := fmt.Sscanf(line, "%s working with token %d", &at, &s.Token); err != nil {
		return err
	}
	if s.At, err = time.Parse(time.RFC3339Nano, at); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.steps = append(c.steps, s)
	select {
	case c.heard <- struct{}{}:
	default:
	}
	return nil
}

// End sends a signal to a copy, and waits until it has exited.
func (c *Copies) End(id int, signal os.Signal) error {
	p := c.processes[id]
	delete(c.processes, id)
	_ = p.Process.Signal(signal)
	defer time.AfterFunc(Patience, func() { _ = p.Process.Signal(syscall.SIGABRT) }).Stop() // it prints its stacks
	<-p.silent
	return p.Wait()
}

// Next waits for the first step after a time that has a token above a given one.
func (c *Copies) Next(after time.Time, above uint64) Step {
	c.t.Helper()
	for limit := time.After(Patience); ; {
		c.mu.Lock()
		steps := c.steps
		c.mu.Unlock()
		if i := slices.IndexFunc(steps, func(s Step) bool { return s.At.After(after) && s.Token > above }); i >= 0 {
			return steps[i]
		}
		select {
		case <-c.heard:
		case <-limit:
			c.t.Fatalf("no job has run with a token above %d for %v", above, Patience)
		}
	}
}

// judge returns an error unless the tokens rise with the time, and each belongs to one node.
func judge(steps []Step) error {
	steps = slices.SortedFunc(slices.Values(steps), func(a, b Step) int { return a.At.Compare(b.At) })
	for i := 1; i < len(steps); i++ {
		if a, b := steps[i-1], steps[i]; b.Token < a.Token || b.Token == a.Token && b.Node != a.Node {
			return fmt.Errorf("node %d has worked with token %d, %v after node %d with token %d",
				b.Node, b.Token, b.At.Sub(a.At), a.Node, a.Token)
		}
	}
	return nil
}
