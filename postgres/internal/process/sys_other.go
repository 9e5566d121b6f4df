//go:build !linux

package process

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

// SyncMethod is how PostgreSQL makes its files durable at a start after a crash.
const SyncMethod = "fsync"

// SyncData makes all files of a new data directory durable.
func (in Programs) SyncData(ctx context.Context, dir string) error {
	_, err := in.Run(ctx, "initdb", "--sync-only", "-D", dir)
	return err
}

// Serves reports whether a process is a postmaster whose command line names the data in dir.
func Serves(pid int, dir string) bool {
	out, err := exec.Command("ps", "-ww", "-o", "command=", "-p", strconv.Itoa(pid)).Output()
	return err == nil && strings.Contains(strings.TrimSpace(string(out))+" ", "postgres -D "+dir+" ")
}

// OfServer returns the postmaster on the data in dir. Only Linux shows its other processes.
func OfServer(dir string) []int {
	if pid := LockOwner(filepath.Join(dir, PIDFile)); pid != 0 && Serves(pid, dir) {
		return []int{pid}
	}
	return nil
}
