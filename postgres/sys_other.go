//go:build !linux

package postgres

import (
	"context"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// endWithNode does nothing: only Linux can end a program with its parent. The next start of the
// node ends a server that is left.
func endWithNode(*syscall.SysProcAttr, syscall.Signal) {}

// syncMethod is how PostgreSQL makes its files durable at a start after a crash.
const syncMethod = "fsync"

// syncData makes all files of a new data directory durable.
func (s *server) syncData(ctx context.Context, dir string) error {
	_, err := s.run(ctx, "initdb", "--sync-only", "-D", dir)
	return err
}

// serves reports whether a process is a postmaster whose command line names the data in dir.
func serves(pid int, dir string) bool {
	out, err := exec.Command("ps", "-ww", "-o", "command=", "-p", strconv.Itoa(pid)).Output()
	return err == nil && strings.Contains(strings.TrimSpace(string(out))+" ", "postgres -D "+dir+" ")
}

// serverProcesses returns the postmaster on the data in dir. Only Linux shows its other processes.
func serverProcesses(dir string) []int {
	if pid := lockOwner(filepath.Join(dir, pidFile)); pid != 0 && serves(pid, dir) {
		return []int{pid}
	}
	return nil
}

// clientProcesses returns nothing, see serverProcesses.
func clientProcesses(string) []int { return nil }
