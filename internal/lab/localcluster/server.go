package localcluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/aiondb/aiondb-ha/protocol"
)

// SignalServer sends a signal to the SQL server of a node, and to all processes of that
// server. It does nothing if no server runs. It works on Linux only.
func (c *Cluster) SignalServer(id protocol.NodeID, sig syscall.Signal) error {
	server, err := serverPID(filepath.Join(c.Node(id).DataDir, c.cfg.Engine.Dir, c.cfg.Engine.PIDFile))
	if err != nil || server == 0 {
		return err
	}
	// The first process starts the others, so it stops first. A killed one no longer lists them.
	children := fmt.Sprintf("/proc/%d/task/%[1]d/children", server)
	before, _ := os.ReadFile(children) // it may have ended
	if err := syscall.Kill(server, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("signal %d to the SQL server of node %d: %w", int(sig), id, err)
	}
	after, _ := os.ReadFile(children)
	pids := strings.Fields(string(before) + " " + string(after))
	slices.Sort(pids)
	for _, field := range slices.Compact(pids) {
		if child, err := strconv.Atoi(field); err == nil {
			_ = syscall.Kill(child, sig) // a session may have ended
		}
	}
	return nil
}

// serverPID reads the process ID of a running server from its file; 0 if it does not run.
func serverPID(path string) (int, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	first, _, _ := strings.Cut(string(text), "\n")
	pid, err := strconv.Atoi(first)
	if err != nil || pid <= 1 {
		return 0, nil // it is being written
	}
	// The file of a server that was killed stays, and the ID may belong to another process.
	own, _ := os.Stat(filepath.Dir(path))
	if working, err := os.Stat(fmt.Sprintf("/proc/%d/cwd", pid)); err != nil || !os.SameFile(own, working) {
		return 0, nil
	}
	return pid, nil
}
