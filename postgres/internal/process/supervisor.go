package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// The signals by which PostgreSQL shuts down.
const (
	smartShutdown     = syscall.SIGTERM // refuses new sessions, and waits for the present ones
	FastShutdown      = syscall.SIGINT  // ends all sessions and writes a checkpoint
	ImmediateShutdown = syscall.SIGQUIT // ends at once; the next start recovers
)

const (
	// leftoverTimeout limits the wait for a server that this process has not started.
	leftoverTimeout = 10 * time.Second
	leftoverPoll    = 10 * time.Millisecond
	// KillAfter is how long a server may take for an immediate shutdown before it is killed.
	KillAfter = 5 * time.Second
	// refusalPoll is the time between two looks at a server that was told to refuse sessions.
	refusalPoll = 250 * time.Microsecond

	// PIDFile is the lock file of the postmaster in the data directory.
	PIDFile     = "postmaster.pid"
	promoteFile = "promote"
)

// ErrEnded is in the error of a server that has ended by itself.
var ErrEnded = errors.New("PostgreSQL has ended")

// Supervisor starts and stops the server of one data directory. L describes a start. Only one goroutine at a time may
// start the server.
type Supervisor[L any] struct {
	Data, Log, Socket string // paths
	// Exited is called when the server has ended, with nil after Stop. It may take locks.
	Exited func(error)

	mu      sync.Mutex
	process *Postmaster[L] // nil: it does not run
}

// Postmaster is a running postmaster.
type Postmaster[L any] struct {
	Cmd      *exec.Cmd
	Launch   L
	done     chan struct{}
	Promoted atomic.Bool // by this node
	Ended    atomic.Bool
	Missed   atomic.Int32 // connection attempts in a row without an answer
	expected bool         // under the mutex of the supervisor: Stop was called
}

// Spawn starts the postmaster with more variables in its environment, and does not wait until it accepts connections.
func (s *Supervisor[L]) Spawn(in Programs, args, env []string, l L) error {
	log, err := os.OpenFile(s.Log, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := in.Command(context.Background(), "postgres", args...)
	cmd.Stdout, cmd.Stderr, cmd.Env = log, log, append(cmd.Env, env...)
	endWithNode(cmd.SysProcAttr, ImmediateShutdown)
	p := &Postmaster[L]{Cmd: cmd, Launch: l, done: make(chan struct{})}
	started := make(chan error)
	go func() {
		// The server gets a signal when the thread that started it ends. This goroutine
		// occupies the thread for as long as the server runs.
		runtime.LockOSThread()
		s.mu.Lock()
		err := cmd.Start()
		if err == nil {
			s.process = p
		}
		s.mu.Unlock()
		started <- err
		if err == nil {
			s.reap(p)
		}
	}()
	return <-started
}

// reap waits for the end of the server.
func (s *Supervisor[L]) reap(p *Postmaster[L]) {
	err := cmp.Or(p.Cmd.Wait(), errors.New("it was shut down"))
	p.Ended.Store(true)
	s.mu.Lock()
	expected := p.expected
	s.mu.Unlock()
	if expected {
		s.Exited(nil)
	} else {
		s.Exited(fmt.Errorf("%w: %w: %s (log: %s)", ErrEnded, err, LastComplaint(s.Log), s.Log))
	}
	s.mu.Lock()
	s.process = nil // after the report, which must not be taken for one about the next server
	s.mu.Unlock()
	close(p.done)
}

// Current returns the running server, or nil.
func (s *Supervisor[L]) Current() *Postmaster[L] {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.process
}

func (s *Supervisor[L]) Running() bool { return s.Current() != nil }

// Status returns what the postmaster says about itself in its lock file: "starting", "ready", "standby" or
// "stopping". It is "" until the postmaster handles signals.
func (s *Supervisor[L]) Status(p *Postmaster[L]) string {
	const statusLine = 7
	if p == nil {
		return ""
	}
	text, _ := os.ReadFile(filepath.Join(s.Data, PIDFile)) // it may not exist yet
	lines := strings.Split(string(text), "\n")
	if len(lines) <= statusLine || lines[0] != strconv.Itoa(p.Cmd.Process.Pid) {
		return ""
	}
	return strings.TrimSpace(lines[statusLine])
}

// Ready reports whether the server accepts connections.
func (s *Supervisor[L]) Ready() bool { return s.Status(s.Current()) == "ready" }

// Signal sends a signal to the postmaster, unless that would still die from it.
func (s *Supervisor[L]) Signal(signal syscall.Signal) {
	if p := s.Current(); s.Status(p) != "" {
		_ = p.Cmd.Process.Signal(signal) // an error means that it has ended
	}
}

// Stop ends the server and waits for its end. After limit it ends at once, without a
// checkpoint. It reports whether the server ended within limit.
func (s *Supervisor[L]) Stop(how syscall.Signal, limit time.Duration) (inTime bool) {
	s.mu.Lock()
	p := s.process
	if p != nil {
		p.expected = true
	}
	s.mu.Unlock()
	if p == nil {
		return true
	}
	for _, step := range []struct {
		signal syscall.Signal
		wait   time.Duration
	}{{how, limit}, {ImmediateShutdown, KillAfter}} {
		_ = p.Cmd.Process.Signal(step.signal) // an error means that it has ended
		_ = p.Cmd.Process.Signal(syscall.SIGCONT)
		select {
		case <-p.done:
			return step.signal == how
		case <-time.After(step.wait):
		}
	}
	_ = p.Cmd.Process.Kill()
	SignalAll(OfServer(s.Data), syscall.SIGKILL)
	<-p.done
	return false
}

func SignalAll(pids []int, signal syscall.Signal) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, signal) // it may have ended
	}
}

// StopLeftover ends all processes of PostgreSQL on this data, and removes their lock files. They are from an
// earlier node, from pg_ctl, or have outlived their postmaster, and would work without a fence.
func (s *Supervisor[L]) StopLeftover() error {
	for began := time.Now(); ; time.Sleep(leftoverPoll) {
		pids := OfServer(s.Data)
		switch waited := time.Since(began); {
		case len(pids) == 0:
			return s.removeStaleLocks()
		case waited > leftoverTimeout:
			return fmt.Errorf("the PostgreSQL server that already runs on %s does not end: stop it (pid %d) first",
				s.Data, pids[0])
		case waited > KillAfter:
			SignalAll(pids, syscall.SIGKILL)
		default:
			SignalAll(pids, ImmediateShutdown)
			SignalAll(pids, syscall.SIGCONT)
		}
	}
}

// removeStaleLocks removes lock files whose process is not a server on this data any more. It
// can be a zombie, or another program with the same ID, and PostgreSQL would not start.
func (s *Supervisor[L]) removeStaleLocks() error {
	for _, name := range []string{filepath.Join(s.Data, PIDFile), s.Socket + ".lock"} {
		if pid := LockOwner(name); pid == 0 || !Serves(pid, s.Data) {
			if err := os.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
				return err
			}
		}
	}
	return nil
}

// LockOwner returns the process ID in a lock file; 0 if there is none.
func LockOwner(path string) int {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0
	}
	line, _, _ := strings.Cut(string(text), "\n")
	pid, err := strconv.Atoi(strings.TrimSpace(line))
	if err != nil || pid <= 1 {
		return 0
	}
	return pid
}

// RefuseSessions begins a smart shutdown, in which present sessions and WAL senders continue. It returns when
// the postmaster has begun, or when ctx ends. The caller calls Stop.
func (s *Supervisor[L]) RefuseSessions(ctx context.Context) {
	s.mu.Lock()
	p := s.process
	if p != nil {
		p.expected = true
	}
	s.mu.Unlock()
	s.Signal(smartShutdown)
	for s.Ready() && ctx.Err() == nil {
		time.Sleep(refusalPoll)
	}
}

// Promote does what pg_ctl promote does. Only a restart as a replica undoes it.
func (s *Supervisor[L]) Promote(p *Postmaster[L]) error {
	p.Promoted.Store(true)
	f, err := os.OpenFile(filepath.Join(s.Data, promoteFile), os.O_WRONLY|os.O_CREATE|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), p.Cmd.Process.Signal(syscall.SIGUSR1))
}
