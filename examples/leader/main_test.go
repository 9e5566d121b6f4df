//go:build unix

package main

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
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
	patience  = time.Minute
)

func TestMain(m *testing.M) {
	if os.Getenv(copyEnv) == "" {
		os.Exit(m.Run())
	}
	go func() { // no copy outlives the test
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(1)
	}()
	main()
}

// step is a line of the job. The job reads the time first and Err then, so its context had not ended at that time.
type step struct {
	node  int
	token uint64
	at    time.Time
}

// process is a copy of the example.
type process struct {
	*exec.Cmd
	running, silent chan struct{}
}

type copies struct {
	t          *testing.T
	dir, nodes string
	processes  map[int]*process

	mu    sync.Mutex
	steps []step
	heard chan struct{} // holds a value after a new step
}

func (c *copies) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *copies) start(id int) {
	self, err := os.Executable()
	c.must(err)
	p := &process{exec.Command(self, "-id", strconv.Itoa(id), "-nodes", c.nodes), make(chan struct{}), make(chan struct{})}
	p.Dir, p.Env = c.dir, append(os.Environ(), copyEnv+"=1", "SECRET="+strings.Repeat("k", 32), "GORACE=atexit_sleep_ms=0")
	_, err = p.StdinPipe()
	c.must(err)
	out, err := p.StdoutPipe()
	c.must(err)
	p.Stderr = p.Stdout
	c.must(p.Start())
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

func (c *copies) note(id int, line string) (err error) {
	s, at := step{node: id}, ""
	if _, err := fmt.Sscanf(line, "%s working with token %d", &at, &s.token); err != nil {
		return err
	}
	if s.at, err = time.Parse(time.RFC3339Nano, at); err != nil {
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

// end sends a signal to a copy, and waits until it has exited.
func (c *copies) end(id int, signal os.Signal) error {
	p := c.processes[id]
	delete(c.processes, id)
	_ = p.Process.Signal(signal)
	<-p.silent
	return p.Wait()
}

// next waits for the first step after a time that has a token above a given one.
func (c *copies) next(after time.Time, above uint64) step {
	c.t.Helper()
	for limit := time.After(patience); ; {
		c.mu.Lock()
		steps := c.steps
		c.mu.Unlock()
		if i := slices.IndexFunc(steps, func(s step) bool { return s.at.After(after) && s.token > above }); i >= 0 {
			return steps[i]
		}
		select {
		case <-c.heard:
		case <-limit:
			c.t.Fatalf("no job has run with a token above %d for %v", above, patience)
		}
	}
}

var storedTerm = regexp.MustCompile(`term": ?(\d+)`)

// termIn returns the highest term in the files with a name.
func (c *copies) termIn(name string) (highest int) {
	c.must(filepath.WalkDir(c.dir, func(path string, _ fs.DirEntry, _ error) error {
		if filepath.Base(path) == name {
			text, _ := os.ReadFile(path) // it may be being replaced
			for _, found := range storedTerm.FindAllSubmatch(text, -1) {
				term, _ := strconv.Atoi(string(found[1]))
				highest = max(highest, term)
			}
		}
		return nil
	}))
	return highest
}

// freezeUntilTermIn freezes the leader until another copy has stored a later term in a file.
func (c *copies) freezeUntilTermIn(name string) {
	c.t.Helper()
	leader, before := c.processes[c.next(time.Now(), 0).node].Process, c.termIn(name)
	c.must(leader.Signal(syscall.SIGSTOP))
	for limit, tick := time.After(patience), time.Tick(time.Millisecond); c.termIn(name) <= before; {
		select {
		case <-tick:
		case <-limit:
			c.t.Fatalf("no %s has had a term above %d for %v", name, before, patience)
		}
	}
	c.must(leader.Signal(syscall.SIGCONT))
}

// judge returns an error unless the tokens rise with the time, and each belongs to one node.
func judge(steps []step) error {
	steps = slices.SortedFunc(slices.Values(steps), func(a, b step) int { return a.at.Compare(b.at) })
	for i := 1; i < len(steps); i++ {
		if a, b := steps[i-1], steps[i]; b.token < a.token || b.token == a.token && b.node != a.node {
			return fmt.Errorf("node %d has worked with token %d, %v after node %d with token %d",
				b.node, b.token, b.at.Sub(a.at), a.node, a.token)
		}
	}
	return nil
}

func TestJudgeFindsTwoLeaders(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	good := []step{{1, 5, at(1)}, {2, 6, at(3)}, {1, 5, at(2)}}
	if err := judge(good); err != nil {
		t.Error(err)
	}
	for _, bad := range []step{{1, 5, at(4)}, {3, 6, at(4)}} {
		if judge(append(good, bad)) == nil {
			t.Errorf("%v is accepted", bad)
		}
	}
}

// The leader of three copies is killed and frozen in turn. A frozen one wakes when its successor works, and must
// not take another step. Further freezes end during the election, at about the end of the lease.
func TestOneJobThroughKillsAndFreezes(t *testing.T) {
	faults, err := strconv.Atoi(cmp.Or(os.Getenv(faultsEnv), "4"))
	if err != nil || faults < 2 {
		t.Fatalf("%s=%s: want a number, at least 2", faultsEnv, os.Getenv(faultsEnv))
	}
	c := &copies{t: t, dir: t.TempDir(), processes: map[int]*process{}, heard: make(chan struct{}, 1),
		nodes: strings.Join([]string{freeport.Addr(t), freeport.Addr(t), freeport.Addr(t)}, ",")}
	defer func() {
		for id := range c.processes {
			_ = c.end(id, os.Kill)
		}
		c.must(judge(c.steps))
	}()
	for id := range 3 {
		c.start(id + 1)
	}
	gaps := map[syscall.Signal][]time.Duration{}
	for i := range faults {
		if i%4 == 3 {
			c.freezeUntilTermIn("raft_state.json") // an election begins
			c.freezeUntilTermIn("raft_log.jsonl")  // it is won, and the winner waits for the end of the lease
		}
		old, fault := c.next(time.Now(), 0), []syscall.Signal{syscall.SIGKILL, syscall.SIGSTOP}[i%2]
		leader, began := c.processes[old.node].Process, time.Now()
		c.must(leader.Signal(fault))
		gaps[fault] = append(gaps[fault], c.next(began, old.token).at.Sub(began).Round(time.Millisecond))
		if fault == syscall.SIGSTOP {
			c.must(leader.Signal(syscall.SIGCONT))
		} else {
			_ = c.end(old.node, os.Kill)
			c.start(old.node)
		}
	}
	old := c.next(time.Now(), 0)
	c.must(c.end(old.node, syscall.SIGTERM))
	c.next(old.at, old.token)
	for fault, all := range gaps {
		slices.Sort(all)
		t.Logf("%v, %d times: the next job began after %v in the median, at most %v",
			fault, len(all), all[len(all)/2], all[len(all)-1])
	}
}
