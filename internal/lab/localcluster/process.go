package localcluster

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync/atomic"
	"syscall"
	"time"
)

// process is one process of a node. It is safe for concurrent use.
type process struct {
	cmd     *exec.Cmd
	stdin   *os.File // the node ends when this is closed
	started time.Time
	stopped atomic.Bool // by SIGSTOP
	asked   atomic.Bool // this program requested the end
	done    chan struct{}
	err     error // why it ended; valid after done
}

// startProcess runs the program of cfg, and appends its output to the file logPath. fork must call
// its argument, which starts the process.
func startProcess(fork func(start func() error) error, cfg Config, env []string, logPath string) (*process, error) {
	log, err := os.OpenFile(logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	in, hold, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer in.Close()

	p := &process{stdin: hold, done: make(chan struct{})}
	p.cmd = exec.Command(cfg.Binary, cfg.Args...)
	p.cmd.Env, p.cmd.Stdin, p.cmd.Stdout, p.cmd.Stderr = env, in, log, log
	p.cmd.SysProcAttr = childAttr()
	if cfg.OwnSessions {
		p.cmd.SysProcAttr.Setpgid, p.cmd.SysProcAttr.Setsid = false, true // a session begins with a new group
	}
	p.started = time.Now()
	if err := fork(p.cmd.Start); err != nil {
		_ = hold.Close()
		return nil, err
	}
	go func() {
		defer close(p.done)
		p.err = p.cmd.Wait()
		_ = hold.Close()
	}()
	return p, nil
}

// pid returns the process ID, even after the process has ended.
func (p *process) pid() int { return p.cmd.Process.Pid }

// running reports whether the process exists; a paused one does.
func (p *process) running() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// signal sends sig. It fails if the process has ended.
func (p *process) signal(sig syscall.Signal) error {
	switch sig {
	case syscall.SIGKILL, syscall.SIGTERM:
		p.asked.Store(true)
	case syscall.SIGSTOP:
		p.stopped.Store(true)
	case syscall.SIGCONT:
		p.stopped.Store(false)
	}
	if err := p.cmd.Process.Signal(sig); err != nil {
		return fmt.Errorf("signal %d to pid %d: %w", int(sig), p.pid(), err)
	}
	return nil
}

// kill sends SIGKILL and waits until the process has ended, even if it is paused.
func (p *process) kill() error {
	err := p.signal(syscall.SIGKILL)
	<-p.done
	if errors.Is(err, os.ErrProcessDone) {
		return nil
	}
	return err
}

// handlerGrace is how long a program may take until it handles signals. Before, SIGTERM ends it.
const handlerGrace = time.Second

// terminate sends SIGTERM, and kills the process if it has not ended within grace. It
// reports whether the process ended with status 0, or had just started.
func (p *process) terminate(grace time.Duration) (clean bool) {
	if p.stopped.Load() || p.signal(syscall.SIGTERM) != nil {
		_ = p.kill()
		return false
	}
	isNew := time.Since(p.started) < handlerGrace
	timer := time.NewTimer(grace)
	defer timer.Stop()
	select {
	case <-p.done:
		status, _ := p.cmd.ProcessState.Sys().(syscall.WaitStatus)
		return p.err == nil || isNew && status.Signaled() && status.Signal() == syscall.SIGTERM
	case <-timer.C:
		_ = p.kill()
		return false
	}
}
