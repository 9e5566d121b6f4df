package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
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
// working directory. A zombie does not. An ID from a lock file may belong to another server by now.
func Serves(pid int, dir string) bool {
	proc := "/proc/" + strconv.Itoa(pid)
	exe, err := os.Readlink(proc + "/exe")
	if err != nil || filepath.Base(strings.TrimSuffix(exe, " (deleted)")) != "postgres" {
		return false
	}
	working, err := os.Stat(proc + "/cwd")
	if err != nil {
		return false
	}
	data, err := os.Stat(dir)
	return err == nil && os.SameFile(working, data)
}

// OfServer returns the processes of PostgreSQL on the data in dir.
func OfServer(dir string) []int {
	return matching(func(pid int) bool { return Serves(pid, dir) })
}

// matching returns the processes of this machine that meet a condition.
func matching(meets func(pid int) bool) (pids []int) {
	entries, _ := os.ReadDir("/proc") // without it, PostgreSQL's own locks remain
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil && meets(pid) {
			pids = append(pids, pid)
		}
	}
	return pids
}

// clientTitle matches the title of a backend, which has the address of its client.
var clientTitle = regexp.MustCompile(`^postgres: .*( \[local\]|\(\d+\))`)

// OfClients returns the backends of clients on the data in dir.
func OfClients(dir string) []int {
	return slices.DeleteFunc(OfServer(dir), func(pid int) bool {
		return !hasTitle(pid, clientTitle) || strings.Contains(procFile(pid, "cmdline"), ": walsender ")
	})
}

// OfSlotSync returns the worker that copies logical slots to the data in dir.
func OfSlotSync(dir string) []int { return titled(dir, slotSyncTitle) }

// OfReceivers returns the WAL receivers on the data in dir. It knows those of a postmaster by their parent too, because
// root in a container cannot see the working directory of another user's process.
func OfReceivers(dir string, postmaster int) []int {
	return matching(func(pid int) bool {
		return (postmaster != 0 && isChild(pid, postmaster) || Serves(pid, dir)) &&
			hasTitle(pid, receiverTitle) && !hasTitle(pid, clientTitle) // a role can have that name too
	})
}

// ReplayWork returns the Work of the process that replays WAL on the data in dir, and of those that write its pages and
// for which it may wait. It is "" if there is no such process, or if that waits for a command.
func ReplayWork(dir string) string {
	replay := titled(dir, replayTitle)
	if len(replay) == 0 || hasChild(replay[0]) {
		return ""
	}
	return Work(append(replay, titled(dir, writerTitle)...)...)
}

// Work returns a text that changes while processes compute, read or write. It is "" if one has ended, or if it needs
// a disk or a processor right now.
func Work(pids ...int) (work string) {
	const (
		stateAt, userTimeAt, systemTimeAt = 0, 11, 12 // in /proc/PID/stat, after the name
		// workTicks is the CPU time that counts as work, in hundredths of a second. To wait by polling takes 1 in 5 s.
		workTicks = 20
		// workBytes is the traffic that counts as work: a page. To take a signal, as from a timer, reads 128 bytes.
		workBytes = 8192
	)
	for _, pid := range pids {
		fields := stat(pid)
		if len(fields) <= systemTimeAt || fields[stateAt] == onDisk || fields[stateAt] == runnable {
			return ""
		}
		var read, written uint64
		_, _ = fmt.Sscanf(procFile(pid, "io"), "rchar: %d\nwchar: %d", &read, &written) // not every kernel has them
		work += fmt.Sprintln((Number(fields[userTimeAt])+Number(fields[systemTimeAt]))/workTicks, (read+written)/workBytes)
	}
	return work
}

var (
	replayTitle   = regexp.MustCompile(`^postgres: (\w+: )?startup[ \x00]`)
	writerTitle   = regexp.MustCompile(`^postgres: (\w+: )?(checkpointer|background writer)[ \x00]`)
	slotSyncTitle = regexp.MustCompile(`^postgres: (\w+: )?slotsync worker[ \x00]`)
	receiverTitle = regexp.MustCompile(`^postgres: ([^:]*: )?walreceiver([ \x00]|$)`)
)

// titled returns the processes on the data in dir that have a title.
func titled(dir string, title *regexp.Regexp) []int {
	return slices.DeleteFunc(OfServer(dir), func(pid int) bool { return !hasTitle(pid, title) })
}

func hasTitle(pid int, title *regexp.Regexp) bool { return title.MatchString(procFile(pid, "cmdline")) }

// procFile returns a file of a process in /proc, or "" if the process has ended.
func procFile(pid int, name string) string {
	text, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/" + name)
	return string(text)
}

func isChild(pid, parent int) bool {
	const parentAt = 1 // in /proc/PID/stat, after the name
	fields := stat(pid)
	return len(fields) > parentAt && fields[parentAt] == strconv.Itoa(parent)
}

// hasChild reports whether a process runs another one.
func hasChild(parent int) bool {
	return len(matching(func(pid int) bool { return isChild(pid, parent) })) > 0
}

// State returns a letter for what a process does, such as Asleep, or "" if it has ended.
func State(pid int) string { return append(stat(pid), "")[0] }

// stat returns the fields of /proc/PID/stat after the name, or none if the process has ended.
func stat(pid int) []string {
	text := procFile(pid, "stat")
	return strings.Fields(text[strings.LastIndexByte(text, ')')+1:])
}
