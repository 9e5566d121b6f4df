//go:build unix

package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/jobcopies"
)

func TestMain(m *testing.M) { jobcopies.Main(m, main) }

type copies struct {
	*jobcopies.Copies
	t *testing.T
}

var storedTerm = regexp.MustCompile(`term": ?(\d+)`)

// termIn returns the highest term in the files with a name.
func (c *copies) termIn(name string) (highest int) {
	c.Must(filepath.WalkDir(c.Dir, func(path string, _ fs.DirEntry, _ error) error {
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

// freezeUntilTermIn freezes the leader until another copy has stored a later term in a file. It then waits for the next
// job: the old one may work until its lease ends, and its copy would be taken for the leader.
func (c *copies) freezeUntilTermIn(name string) {
	c.t.Helper()
	old := c.Next(time.Now(), 0)
	leader, before := c.Process(old.Node), c.termIn(name)
	c.Must(leader.Signal(syscall.SIGSTOP))
	for limit, tick := time.After(jobcopies.Patience), time.Tick(time.Millisecond); c.termIn(name) <= before; {
		select {
		case <-tick:
		case <-limit:
			c.t.Fatalf("no %s has had a term above %d for %v", name, before, jobcopies.Patience)
		}
	}
	c.Must(leader.Signal(syscall.SIGCONT))
	c.Next(old.At, old.Token)
}

// The leader of three copies is killed and frozen in turn. A frozen one wakes when its successor works, and must
// not take another step. Further freezes end during the election, at about the end of the lease.
//
//test:long
func TestOneJobThroughKillsAndFreezes(t *testing.T) {
	faults, c := jobcopies.Faults(t), &copies{jobcopies.New(t), t}
	gaps := map[syscall.Signal][]time.Duration{}
	for i := range faults {
		if i%4 == 3 {
			c.freezeUntilTermIn("raft_state.json") // an election begins
			c.freezeUntilTermIn("raft_log.jsonl")  // it is won, and the winner waits for the end of the lease
		}
		old, fault := c.Next(time.Now(), 0), []syscall.Signal{syscall.SIGKILL, syscall.SIGSTOP}[i%2]
		leader, began := c.Process(old.Node), time.Now()
		c.Must(leader.Signal(fault))
		gaps[fault] = append(gaps[fault], c.Next(began, old.Token).At.Sub(began).Round(time.Millisecond))
		if fault == syscall.SIGSTOP {
			c.Must(leader.Signal(syscall.SIGCONT))
		} else {
			_ = c.End(old.Node, os.Kill)
			c.Start(old.Node)
		}
	}
	old := c.Next(time.Now(), 0)
	c.Must(c.End(old.Node, syscall.SIGTERM))
	c.Next(old.At, old.Token)
	for fault, all := range gaps {
		slices.Sort(all)
		t.Logf("%v, %d times: the next job began after %v in the median, at most %v",
			fault, len(all), all[len(all)/2], all[len(all)-1])
	}
}
