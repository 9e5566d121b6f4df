package process

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
)

// matching returns the processes of this machine that meet a condition. A system without Linux's /proc has none.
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

// OfConnection returns the programs that have a connection string among their arguments.
func OfConnection(conninfo string) []int {
	return matching(func(pid int) bool { return strings.Contains(procFile(pid, "cmdline"), conninfo) })
}

// OfSlotSync returns the worker that copies logical slots to the data in dir.
func OfSlotSync(dir string) []int { return titled(dir, slotSyncTitle) }

// OfLockWaiters returns the sessions and workers of a replica on the data in dir that wait for a lock. With
// update_process_title = off, it finds none.
func OfLockWaiters(dir string) []int {
	return slices.DeleteFunc(titled(dir, waitTitle), isReplay)
}

// ReplayWaits reports whether the replay on the data in dir has waited for sessions for half a second.
func ReplayWaits(dir string) bool { return slices.ContainsFunc(titled(dir, waitTitle), isReplay) }

// isReplay tells the startup process from all others, also from the sessions of a role with that name.
func isReplay(pid int) bool { return hasTitle(pid, replayTitle) && !hasTitle(pid, clientTitle) }

// OfReceivers returns the WAL receivers on the data in dir. It knows those of a postmaster by their parent too, because
// root in a container cannot see the working directory of another user's process.
func OfReceivers(dir string, postmaster int) []int {
	data, _ := os.Stat(dir) // nil is the same as no file
	parent, _ := os.Stat("/proc/" + strconv.Itoa(postmaster) + "/cwd")
	return matching(func(pid int) bool {
		at, hidden := os.Stat("/proc/" + strconv.Itoa(pid) + "/cwd") // a failover waits, and a title takes longer to read
		return (hidden != nil || os.SameFile(at, data) || os.SameFile(at, parent)) &&
			hasTitle(pid, receiverTitle) && !hasTitle(pid, clientTitle) && // a role can have that name too
			(postmaster != 0 && isChild(pid, postmaster) || Serves(pid, dir))
	})
}

// ReplayWork returns the Work of the process that replays WAL on the data in dir, and of those that write its pages and
// for which it may wait. It is "" if there is no such process, or if that waits for a command.
func ReplayWork(dir string) string {
	replay := titled(dir, replayTitle)
	if len(replay) == 0 || len(matching(func(pid int) bool { return isChild(pid, replay[0]) })) > 0 {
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
	waitTitle     = regexp.MustCompile(`^postgres: .* waiting[ \x00]*$`)
	receiverTitle = regexp.MustCompile(`^postgres: ([^:]*: )?walreceiver([ \x00]|$)`)
)

// titled returns the processes on the data in dir that have a title.
func titled(dir string, title *regexp.Regexp) []int {
	return slices.DeleteFunc(OfServer(dir), func(pid int) bool { return !hasTitle(pid, title) })
}

func hasTitle(pid int, title *regexp.Regexp) bool { return title.MatchString(procFile(pid, "cmdline")) }

// procFile returns up to 8 kB of a file in /proc/PID, or "" if the process has ended.
func procFile(pid int, name string) string {
	return files.ReadPolled("/proc/" + strconv.Itoa(pid) + "/" + name)
}

func isChild(pid, parent int) bool {
	const parentAt = 1 // in /proc/PID/stat, after the name
	fields := stat(pid)
	return len(fields) > parentAt && fields[parentAt] == strconv.Itoa(parent)
}

// State returns a letter for what a process does, such as Asleep, or "" if it has ended.
func State(pid int) string { return append(stat(pid), "")[0] }

// stat returns the fields of /proc/PID/stat after the name, or none if the process has ended.
func stat(pid int) []string {
	text := procFile(pid, "stat")
	return strings.Fields(text[strings.LastIndexByte(text, ')')+1:])
}
