//go:build unix

package main

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/jobcopies"
)

func TestMain(m *testing.M) { jobcopies.Main(m, main) }

// The leader is frozen, killed, asked for a transfer and stopped in turn. The lease is much longer than an election, so
// only the wait of the successor keeps a leader that wakes from taking another step.
//
//test:long
func TestOneJobOnAPlainRaft(t *testing.T) {
	c := jobcopies.New(t, "-gossip", jobcopies.Addrs(t), "-timeout", "150ms", "-lease", "1s")
	gaps := map[syscall.Signal][]time.Duration{}
	for i := range jobcopies.Faults(t) {
		fault := []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL, syscall.SIGQUIT, syscall.SIGTERM}[i%4]
		old := c.Next(time.Now(), 0)
		leader, began := c.Process(old.Node), time.Now()
		c.Must(leader.Signal(fault))
		gaps[fault] = append(gaps[fault], c.Next(began, old.Token).At.Sub(began).Round(time.Millisecond))
		switch fault {
		case syscall.SIGSTOP:
			c.Must(leader.Signal(syscall.SIGCONT))
		case syscall.SIGKILL, syscall.SIGTERM:
			if err := c.End(old.Node, fault); fault == syscall.SIGTERM {
				c.Must(err)
			}
			c.Start(old.Node)
		}
	}
	for fault, all := range gaps {
		slices.Sort(all)
		t.Logf("%v, %d times: the next job began after %v in the median, at most %v",
			fault, len(all), all[len(all)/2], all[len(all)-1])
	}
	for limit := time.Now().Add(jobcopies.Patience); ; {
		node := strconv.Itoa(c.Next(time.Now(), 0).Node)
		entries, err := os.ReadFile(filepath.Join(c.Dir, "data", "ownraft-"+node, "raft_log.jsonl"))
		if c.Must(err); strings.Contains(string(entries), `"1,2,3"`) {
			break
		} else if time.Now().After(limit) {
			t.Fatal("the job has never recorded that all nodes are alive")
		}
	}
}
