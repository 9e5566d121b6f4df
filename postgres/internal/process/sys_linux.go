package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
)

// endWithNode makes a program get a signal when the node dies. A server would go on without a
// fence.
func endWithNode(attr *syscall.SysProcAttr, signal syscall.Signal) { attr.Pdeathsig = signal }

// SyncMethod is how PostgreSQL makes its files durable at a start after a crash.
const SyncMethod = "syncfs"

// SyncData makes all files of a data directory durable, also its WAL and its tablespaces elsewhere. One
// call for a whole file system is many times faster than one for each file.
func (in Programs) SyncData(_ context.Context, dir string) error {
	places, err := files.List(filepath.Join(dir, "pg_tblspc"), "", "")
	if err != nil {
		return err
	}
	if wal := filepath.Join(dir, "pg_wal"); files.IsLink(wal) {
		places = append(places, wal)
	}
	for _, place := range append(places, dir) {
		f, err := os.Open(place)
		if err != nil {
			return err
		}
		if err := errors.Join(unix.Syncfs(int(f.Fd())), f.Close()); err != nil {
			return fmt.Errorf("sync the file system of %s: %w", place, err)
		}
	}
	return nil
}

// Serves reports whether a process belongs to a PostgreSQL server on the data in dir, which is then its
// working directory, even if that has been deleted. A zombie does not. An ID from a lock file may belong to another
// server by now.
func Serves(pid int, dir string) bool {
	proc := "/proc/" + strconv.Itoa(pid)
	if exe, _ := os.Readlink(proc + "/exe"); filepath.Base(strings.TrimSuffix(exe, deleted)) != "postgres" {
		return false
	}
	working, _ := os.Stat(proc + "/cwd") // after an error it is nil, which is the same as no file
	data, _ := os.Stat(dir)
	return os.SameFile(working, data) || workedIn(proc, dir)
}

// deleted ends a link in /proc whose target has been removed.
const deleted = " (deleted)"

// workedIn reports whether the working directory of a process was dir until it was deleted. The same path in another
// container is another directory.
func workedIn(proc, dir string) bool {
	link, _ := os.Readlink(proc + "/cwd") // the process may have ended
	former, gone := strings.CutSuffix(link, deleted)
	if !gone || filepath.Base(former) != filepath.Base(dir) {
		return false
	}
	theirs, _ := os.Stat(proc + "/root" + filepath.Dir(former)) // nil is the same as no file
	ours, _ := os.Stat(filepath.Dir(dir))
	return os.SameFile(theirs, ours)
}

// OfServer returns the processes of PostgreSQL on the data in dir.
func OfServer(dir string) []int {
	return matching(func(pid int) bool { return Serves(pid, dir) })
}
