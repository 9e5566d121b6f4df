package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/bench/turns"
	"github.com/aiondb/aiondb-ha/protocol"
)

// treeMemoryMB returns the resident memory of a process and its descendants.
func treeMemoryMB(pid int) float64 {
	mb, _ := turns.MemoryMB(pid, "VmRSS") // a child may have ended
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, list := range lists {
		children, _ := os.ReadFile(list)
		for field := range strings.FieldsSeq(string(children)) {
			if child, err := strconv.Atoi(field); err == nil {
				mb += treeMemoryMB(child)
			}
		}
	}
	return mb
}

// standbyMemoryMB returns the memory of the largest standby, with its server.
func (c *cluster) standbyMemoryMB(primary protocol.NodeID) (mb float64) {
	for _, n := range c.Nodes() {
		if n.ID != primary {
			mb = max(mb, treeMemoryMB(c.PID(n.ID)))
		}
	}
	return mb
}

// peakMemoryMB returns the most memory that a node has had since its start, without its servers.
func (c *cluster) peakMemoryMB() (mb float64, err error) {
	for _, n := range c.Nodes() {
		peak, err := turns.MemoryMB(c.PID(n.ID), "VmHWM")
		if err != nil {
			return 0, err
		}
		mb = max(mb, peak)
	}
	return mb, nil
}
