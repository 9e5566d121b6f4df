package priority

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// nice gives each thread of the node the processor time of 28 ordinary processes. The systemd unit allows it.
const nice = -15

// raised means that the threads of this process have a priority that the programs it starts must not keep.
var raised atomic.Bool

// ordinary is the result of Ordinary.
var ordinary atomic.Bool

// Ordinary reports whether Raise was called, and this process still has no higher priority than others.
func Ordinary() bool { return ordinary.Load() }

// Raise gives this process its priority, unless the operator has chosen a nice value. It takes root, CAP_SYS_NICE or
// RLIMIT_NICE. Programs inherit the priority, unless a thread of LockOrdinaryThread starts them.
func Raise() error {
	defer func() {
		own, err := niceOf(os.Getpid())
		ordinary.Store(err != nil || own >= 0)
	}()
	if own, err := niceOf(os.Getpid()); err != nil || own != 0 {
		return err
	}
	// A thread that starts meanwhile inherits from one that may not have been reached yet.
	for done, fresh := map[int]bool{}, true; fresh; {
		threads, err := os.ReadDir("/proc/self/task")
		if err != nil {
			return err
		}
		fresh = false
		for _, thread := range threads {
			id, _ := strconv.Atoi(thread.Name())
			if done[id] {
				continue
			}
			if err := unix.Setpriority(unix.PRIO_PROCESS, id, nice); err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("set the nice value %d: %w", nice, err)
			}
			raised.Store(true)
			done[id], fresh = true, true
		}
	}
	return raiseSession()
}

// Raised reports whether Raise has changed the priority.
func Raised() bool { return raised.Load() }

// raiseSession raises the session that this process leads. Outside control groups Linux may divide processor time
// among sessions first, and each backend of PostgreSQL has one. The session of a shell is not the node's to change.
func raiseSession() error {
	if session, err := unix.Getsid(0); err != nil || session != os.Getpid() {
		return err
	}
	group, err := os.OpenFile("/proc/self/autogroup", os.O_WRONLY, 0)
	if errors.Is(err, os.ErrNotExist) { // this kernel does not schedule by sessions
		return nil
	} else if err != nil {
		return err
	}
	_, err = group.WriteString(strconv.Itoa(nice))
	return errors.Join(err, group.Close())
}

// LockOrdinaryThread binds the calling goroutine to its thread for good, and undoes Raise for that thread.
func LockOrdinaryThread() {
	runtime.LockOSThread()
	if raised.Load() {
		_ = unix.Setpriority(unix.PRIO_PROCESS, unix.Gettid(), 0) // every thread may lower its priority
	}
}

// niceOf returns the nice value of a thread. The system call answers with 20 less that value.
func niceOf(thread int) (int, error) {
	const offset = 20
	answer, err := unix.Getpriority(unix.PRIO_PROCESS, thread)
	return offset - answer, err
}
