package aiondb

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

const (
	// stallLooks is how many looks in a row, maintenanceInterval apart, must find a server without progress: 2 s.
	stallLooks = 20
	// restLooks is how many looks at a server that has nothing to do share one read of /proc.
	restLooks = 10
)

var errStalled = errors.New("the server is stopped or hangs in its recovery")

// progress tells a server whose recovery is slow from one that hangs. A recovery has no deadline, because it may be of
// any size. Without /proc, no server hangs.
type progress struct {
	ticks       uint64
	still, rest int
}

// stalled looks at a process and its descendants. One that rests needs no progress, but must not be stopped.
func (p *progress) stalled(pid int, rests bool) bool {
	if p.rest++; rests && p.still == 0 && p.rest%restLooks != 0 {
		return false
	}
	ticks, states := usage(strconv.Itoa(pid))
	works := states == "" || ticks != p.ticks || strings.ContainsAny(states, "RD") // running, or waiting for a disk
	if p.ticks, p.still = ticks, p.still+1; works || rests && !strings.Contains(states, "T") {
		p.still = 0
	}
	return p.still >= stallLooks
}

// usage returns the CPU time and the states of the threads of a process and its descendants.
func usage(pid string) (ticks uint64, states string) {
	const state, user, system = 0, 11, 12                            // fields after the name
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%s/task/*", pid)) // the pattern is valid
	for _, thread := range threads {
		stat, _ := os.ReadFile(thread + "/stat") // empty if the thread has ended
		fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
		if len(fields) <= system {
			continue
		}
		for _, field := range fields[user : system+1] {
			n, _ := strconv.ParseUint(field, 10, 64) // a number
			ticks += n
		}
		states += fields[state]
		children, _ := os.ReadFile(thread + "/children") // not every kernel has it
		for child := range strings.FieldsSeq(string(children)) {
			more, others := usage(child)
			ticks, states = ticks+more, states+others
		}
	}
	return ticks, states
}

// endIfStalled ends a server that makes no progress before done is called.
func (p *process) endIfStalled() (done func()) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		var watched progress
		every(ctx, maintenanceInterval, func() {
			if watched.stalled(p.pid, p.inLogin.Load()) {
				p.stop()
			}
		})
	}()
	return func() { cancel(); <-ended }
}
