package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/internal/priority"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
)

// The signals by which PostgreSQL shuts down.
const (
	smartShutdown     = syscall.SIGTERM // refuses new sessions, and waits for the present ones
	FastShutdown      = syscall.SIGINT  // ends all sessions and writes a checkpoint
	ImmediateShutdown = syscall.SIGQUIT // ends at once; the next start recovers
)

const (
	// KillAfter is how long a server may take for an immediate shutdown before it is killed.
	KillAfter = pace.Patience
	// ShutdownLimit is how long a replica may take to shut down.
	ShutdownLimit = 10 * time.Second

	// PIDFile is the lock file of the postmaster in the data directory.
	PIDFile     = "postmaster.pid"
	promoteFile = "promote"
)

// ErrEnded is in the error of a server that has ended by itself.
var ErrEnded = errors.New("PostgreSQL has ended")

// ErrAddress means that the server cannot listen on its address.
var ErrAddress = errors.New("the address of PostgreSQL cannot be used")

// Server starts and stops the postmaster in a Home. Only one goroutine at a time may start it.
type Server struct {
	*Home
	Host string // on which it listens
	Port int
	// Exited is called when the server has ended, with nil after Stop. It may take locks.
	Exited func(error)
	// Failures counts the crashes and failed starts since the server was last seen to accept connections.
	Failures atomic.Int32

	mu      sync.Mutex
	process *Postmaster // nil: it does not run
}

// Postmaster is a running postmaster.
type Postmaster struct {
	Cmd      *exec.Cmd
	Launch   Launch
	data     string // its directory
	loaded   build  // the files that it has started from
	done     chan struct{}
	Promoted atomic.Bool // by this node
	Ended    atomic.Bool
	Missed   atomic.Int32 // connection attempts in a row without an answer
	expected bool         // under the mutex of the server: Stop was called

	// Misconfigured is why another server would not start with the configuration files as they are now.
	Misconfigured atomic.Pointer[error]
}

// Spawn starts the postmaster with more variables in its environment, and does not wait until it accepts connections.
func (s *Server) Spawn(l Launch, args, env []string) error {
	log, err := os.OpenFile(s.Path(LogFile), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := l.Programs.Command(context.Background(), "postgres", args...)
	cmd.Stdout, cmd.Stderr, cmd.Env = log, log, append(cmd.Env, env...)
	endWithNode(cmd.SysProcAttr, ImmediateShutdown)
	p := &Postmaster{Cmd: cmd, Launch: l, data: s.Data(), loaded: buildOf(l.Programs), done: make(chan struct{})}
	started := make(chan error)
	go func() {
		// The server gets a signal when the thread that started it ends. This goroutine
		// occupies the thread for as long as the server runs.
		priority.LockOrdinaryThread()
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
func (s *Server) reap(p *Postmaster) {
	err := cmp.Or(p.Cmd.Wait(), errors.New("it was shut down"))
	p.Ended.Store(true)
	priority.ExpectWork()
	s.mu.Lock()
	expected := p.expected
	s.mu.Unlock()
	if expected {
		s.Exited(nil)
	} else {
		s.Failures.Add(1)
		s.Exited(fmt.Errorf("%w: %w: %s (log: %s)", ErrEnded, err, LastComplaint(s.Path(LogFile)), s.Path(LogFile)))
	}
	s.mu.Lock()
	s.process = nil // after the report, which must not be taken for one about the next server
	s.mu.Unlock()
	close(p.done)
}

// Current returns the running server, or nil.
func (s *Server) Current() *Postmaster {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.process
}

func (s *Server) Running() bool { return s.Current() != nil }

// status returns what the postmaster says about itself in its lock file: "starting", "ready", "standby" or
// "stopping". It is "" until the postmaster handles signals.
func (p *Postmaster) status() string {
	const statusLine = 7
	if p == nil {
		return ""
	}
	lines := strings.Split(files.ReadPolled(filepath.Join(p.data, PIDFile)), "\n") // it may not exist yet
	if len(lines) <= statusLine || lines[0] != strconv.Itoa(p.Cmd.Process.Pid) {
		return ""
	}
	return strings.TrimSpace(lines[statusLine])
}

// Ready reports whether a postmaster, which may be nil, accepts connections.
func (p *Postmaster) Ready() bool { return p.status() == "ready" }

func (s *Server) Ready() bool { return s.Current().Ready() }

// InUse returns the programs of the running server, or else those that were last found.
func (s *Server) InUse() Programs {
	if p := s.Current(); p != nil {
		return p.Launch.Programs
	}
	return s.Programs()
}

// expect returns the running server, whose end is then no crash.
func (s *Server) expect() *Postmaster {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.process != nil {
		s.process.expected = true
	}
	return s.process
}

// Signal sends a signal to the postmaster, unless that would still die from it.
func (s *Server) Signal(signal syscall.Signal) {
	if p := s.Current(); p.status() != "" {
		_ = p.Cmd.Process.Signal(signal) // an error means that it has ended
	}
}

// Stop ends the server and waits for its end. After limit it ends at once, without a
// checkpoint. It reports whether the server ended within limit.
func (s *Server) Stop(how syscall.Signal, limit time.Duration) (inTime bool) {
	p := s.expect()
	if p == nil {
		return true
	}
	for _, step := range []struct {
		signal syscall.Signal
		wait   time.Duration
	}{{how, limit}, {ImmediateShutdown, KillAfter}} {
		_ = p.Cmd.Process.Signal(step.signal) // an error means that it has ended
		_ = p.Cmd.Process.Signal(syscall.SIGCONT)
		for left := step.wait; left > 0; left -= pace.PollSlow {
			select {
			case <-p.done:
				return step.signal == how
			case <-time.After(min(left, pace.PollSlow)):
				s.Continue() // the postmaster waits for a suspended child too
			}
		}
	}
	_ = p.Cmd.Process.Kill()
	SignalAll(OfServer(s.Data()), syscall.SIGKILL)
	<-p.done
	return false
}

// Continue lets the suspended processes of the server go on.
func (s *Server) Continue() { SignalAll(OfServer(s.Data()), syscall.SIGCONT) }

// The results of State for a process that waits for an event, for a disk, where no signal reaches it, and for a CPU.
const Asleep, onDisk, runnable = "S", "D", "R"

// Suspended reports whether a signal or a debugger has stopped a process.
func Suspended(pid int) bool { return strings.EqualFold(State(pid), "T") }

func SignalAll(pids []int, signal syscall.Signal) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, signal) // it may have ended
	}
}

// StopLeftover ends all processes of PostgreSQL on this data, and removes their lock files. They are from an
// earlier node, from pg_ctl, or have outlived their postmaster, and would work without a fence.
func (s *Server) StopLeftover() error {
	for began := time.Now(); ; time.Sleep(pace.PollBusy / 2) {
		pids := OfServer(s.Data())
		switch waited := time.Since(began); {
		case len(pids) == 0:
			return s.removeStaleLocks()
		case waited > 2*KillAfter:
			return fmt.Errorf("the PostgreSQL server that already runs on %s does not end: stop it (pid %d) first",
				s.Data(), pids[0])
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
func (s *Server) removeStaleLocks() error {
	for _, name := range []string{s.DataPath(PIDFile), pgwire.SocketPath(s.Dir, s.Port) + ".lock"} {
		if pid := LockOwner(name); pid == 0 || !Serves(pid, s.Data()) {
			if err := os.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
				return err
			}
		}
	}
	return nil
}

// LockOwner returns the process ID in a lock file; 0 if there is none.
func LockOwner(path string) int {
	text, _ := os.ReadFile(path) // a missing file has no ID
	line, _, _ := strings.Cut(string(text), "\n")
	if pid, err := strconv.Atoi(strings.TrimSpace(line)); err == nil && pid > 1 {
		return pid
	}
	return 0
}

// RefuseSessions begins a smart shutdown, in which present sessions and WAL senders continue. It returns when
// the postmaster has begun, or when ctx ends. The caller calls Stop.
func (s *Server) RefuseSessions(ctx context.Context) {
	s.expect()
	s.Signal(smartShutdown)
	for s.Ready() && ctx.Err() == nil {
		time.Sleep(pace.PollUrgent / 8)
	}
}

// Promote does what pg_ctl promote does. Only a restart as a replica undoes it.
func (p *Postmaster) Promote() error {
	p.Promoted.Store(true)
	f, err := os.OpenFile(filepath.Join(p.data, promoteFile), os.O_WRONLY|os.O_CREATE|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), p.Cmd.Process.Signal(syscall.SIGUSR1))
}

// CheckAddr fails if the server cannot listen on its address. The server itself would say so only
// in its log, and perhaps much later, when there is data.
func (s *Server) CheckAddr(ctx context.Context) error {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(s.Host, strconv.Itoa(s.Port)))
	if err != nil {
		return fmt.Errorf("%w: %w", ErrAddress, err)
	}
	return l.Close()
}

// Names returns the names of the WAL senders that the running server counts.
func (s *Server) Names() stream.Names {
	if p := s.Current(); p != nil {
		return p.Launch.Names
	}
	return stream.Names{}
}

// Dial connects to the Unix socket of the server.
func (s *Server) Dial(ctx context.Context) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "unix", pgwire.SocketPath(s.Dir, s.Port))
}

// Ping returns nil if the postmaster answers a connection attempt.
func (s *Server) Ping(ctx context.Context) error {
	conn, err := s.Dial(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	return pgwire.Ping(conn)
}
