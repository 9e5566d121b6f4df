package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
)

// The signals by which PostgreSQL shuts down.
const (
	smartShutdown     = syscall.SIGTERM // refuses new sessions, and waits for the present ones
	fastShutdown      = syscall.SIGINT  // ends all sessions and writes a checkpoint
	immediateShutdown = syscall.SIGQUIT // ends at once; the next start recovers
)

const (
	// leftoverTimeout limits the wait for a server that this process has not started.
	leftoverTimeout = 10 * time.Second
	leftoverPoll    = 10 * time.Millisecond
	// killAfter is how long a server may take for an immediate shutdown before it is killed.
	killAfter = 5 * time.Second
)

var errEnded = errors.New("PostgreSQL has ended")

// process is a running postmaster.
type process struct {
	cmd      *exec.Cmd
	launch   launch
	done     chan struct{}
	promoted atomic.Bool // by this node
	ended    atomic.Bool
	missed   atomic.Int32 // connection attempts in a row without an answer
	expected bool         // under server.mu: stop was called
}

// spawn starts the postmaster, and does not wait until it accepts connections.
func (s *server) spawn(l launch) error {
	log, err := os.OpenFile(s.path(logFile), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := s.command(context.Background(), "postgres", append(ownFiles(s.path(dataDir)), options(s.parameters(l))...)...)
	cmd.Stdout, cmd.Stderr = log, log
	endWithNode(cmd.SysProcAttr, immediateShutdown)
	p := &process{cmd: cmd, launch: l, done: make(chan struct{})}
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
func (s *server) reap(p *process) {
	err := cmp.Or(p.cmd.Wait(), errors.New("it was shut down"))
	p.ended.Store(true)
	s.mu.Lock()
	expected := p.expected
	s.mu.Unlock()
	if expected {
		s.exited(nil)
	} else {
		s.exited(fmt.Errorf("%w: %w: %s (log: %s)", errEnded, err, lastComplaint(s.path(logFile)), s.path(logFile)))
	}
	s.mu.Lock()
	s.process = nil // after the report, which must not be taken for one about the next server
	s.mu.Unlock()
	close(p.done)
}

// current returns the running server, or nil.
func (s *server) current() *process {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.process
}

func (s *server) running() bool { return s.current() != nil }

// status returns what the postmaster says about itself in its lock file: "starting", "ready", "standby" or
// "stopping". It is "" until the postmaster handles signals.
func (s *server) status(p *process) string {
	const statusLine = 7
	if p == nil {
		return ""
	}
	text, _ := os.ReadFile(s.dataPath(pidFile)) // it may not exist yet
	lines := strings.Split(string(text), "\n")
	if len(lines) <= statusLine || lines[0] != strconv.Itoa(p.cmd.Process.Pid) {
		return ""
	}
	return strings.TrimSpace(lines[statusLine])
}

// ready reports whether the server accepts connections.
func (s *server) ready() bool { return s.status(s.current()) == "ready" }

// signal sends a signal to the postmaster, unless that would still die from it.
func (s *server) signal(signal syscall.Signal) {
	if p := s.current(); s.status(p) != "" {
		_ = p.cmd.Process.Signal(signal) // an error means that it has ended
	}
}

// stop ends the server and waits for its end. After limit it ends at once, without a
// checkpoint. It reports whether the server ended within limit.
func (s *server) stop(how syscall.Signal, limit time.Duration) (inTime bool) {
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
	}{{how, limit}, {immediateShutdown, killAfter}} {
		_ = p.cmd.Process.Signal(step.signal) // an error means that it has ended
		_ = p.cmd.Process.Signal(syscall.SIGCONT)
		select {
		case <-p.done:
			return step.signal == how
		case <-time.After(step.wait):
		}
	}
	_ = p.cmd.Process.Kill()
	signalAll(serverProcesses(s.path(dataDir)), syscall.SIGKILL)
	<-p.done
	return false
}

func signalAll(pids []int, signal syscall.Signal) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, signal) // it may have ended
	}
}

// stopLeftover ends all processes of PostgreSQL on this data, and removes their lock files. They are from an
// earlier node, from pg_ctl, or have outlived their postmaster, and would work without a fence.
func (s *server) stopLeftover() error {
	for began := time.Now(); ; time.Sleep(leftoverPoll) {
		pids := serverProcesses(s.path(dataDir))
		switch waited := time.Since(began); {
		case len(pids) == 0:
			return s.removeStaleLocks()
		case waited > leftoverTimeout:
			return fmt.Errorf("the PostgreSQL server that already runs on %s does not end: stop it (pid %d) first",
				s.path(dataDir), pids[0])
		case waited > killAfter:
			signalAll(pids, syscall.SIGKILL)
		default:
			signalAll(pids, immediateShutdown)
			signalAll(pids, syscall.SIGCONT)
		}
	}
}

// removeStaleLocks removes lock files whose process is not a server on this data any more. It
// can be a zombie, or another program with the same ID, and PostgreSQL would not start.
func (s *server) removeStaleLocks() error {
	for _, name := range []string{s.dataPath(pidFile), pgwire.SocketPath(s.cfg.Dir, s.port) + ".lock"} {
		if pid := lockOwner(name); pid == 0 || !serves(pid, s.path(dataDir)) {
			if err := os.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
				return err
			}
		}
	}
	return nil
}

// lockOwner returns the process ID in a lock file; 0 if there is none.
func lockOwner(path string) int {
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
