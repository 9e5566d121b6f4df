package localcluster

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// removeAttempts limits how often the removal of a directory is tried.
const removeAttempts = 200

// Start starts a node. It does not wait until the node serves.
func (c *Cluster) Start(id protocol.NodeID) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return ErrClosed
	}
	if p := c.running[id-1]; p != nil && p.running() {
		return fmt.Errorf("node %d is already running (pid %d)", id, p.pid())
	}
	fork := c.fork.do
	if around := c.cfg.Around; around != nil {
		machine := c.Node(id).Machine
		fork = func(start func() error) error { return c.fork.do(func() error { return around(machine, start) }) }
	}
	p, err := startProcess(fork, c.cfg, c.Environ(id), c.Node(id).LogPath)
	if err != nil {
		return fmt.Errorf("start node %d: %w", id, err)
	}
	c.running[id-1] = p
	return nil
}

// StartAll starts every node.
func (c *Cluster) StartAll() error {
	for _, n := range c.Nodes() {
		if err := c.Start(n.ID); err != nil {
			return err
		}
	}
	return nil
}

// process returns the running process of a node, or an error.
func (c *Cluster) process(id protocol.NodeID) (*process, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, ErrClosed
	}
	p := c.running[id-1]
	if p == nil || !p.running() {
		return nil, fmt.Errorf("node %d is not running", id)
	}
	return p, nil
}

// PID returns the process ID of a node's current or last process; 0 if it never ran.
func (c *Cluster) PID(id protocol.NodeID) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.running[id-1]; p != nil {
		return p.pid()
	}
	return 0
}

// Running reports whether the node's process exists, paused or not.
func (c *Cluster) Running(id protocol.NodeID) bool {
	_, err := c.process(id)
	return err == nil
}

// Exited returns an error if a node has ended although this Cluster did not end it.
func (c *Cluster) Exited() *ExitedError {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil
	}
	for i, p := range c.running {
		if p != nil && !p.running() && !p.asked.Load() {
			n := c.Node(protocol.NodeID(i + 1))
			return &ExitedError{Node: n.ID, Log: n.LogPath, Last: lastLine(n.LogPath), Err: p.err}
		}
	}
	return nil
}

// Excuse keeps Exited from reporting the last process of a node.
func (c *Cluster) Excuse(id protocol.NodeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.running[id-1]; p != nil {
		p.asked.Store(true)
	}
}

// Kill sends SIGKILL and waits until the process has ended.
func (c *Cluster) Kill(id protocol.NodeID) error {
	p, err := c.process(id)
	if err != nil {
		return err
	}
	return p.kill()
}

// Pause stops a node with SIGSTOP until Resume.
func (c *Cluster) Pause(id protocol.NodeID) error { return c.send(id, syscall.SIGSTOP) }

// Resume continues a paused node.
func (c *Cluster) Resume(id protocol.NodeID) error { return c.send(id, syscall.SIGCONT) }

func (c *Cluster) send(id protocol.NodeID, sig syscall.Signal) error {
	p, err := c.process(id)
	if err != nil {
		return err
	}
	return p.signal(sig)
}

// Terminate sends SIGTERM. It reports whether the node ended with status 0 within grace, or
// was so new that it did not handle the signal yet. If it did not end, it is killed.
func (c *Cluster) Terminate(id protocol.NodeID, grace time.Duration) (clean bool, err error) {
	p, err := c.process(id)
	if err != nil {
		return false, err
	}
	return p.terminate(grace), nil
}

// WaitExit waits until the process of a node has ended. It returns nil for status 0.
func (c *Cluster) WaitExit(ctx context.Context, id protocol.NodeID) error {
	c.mu.Lock()
	p := c.running[id-1]
	c.mu.Unlock()
	if p == nil {
		return fmt.Errorf("node %d never ran", id)
	}
	select {
	case <-p.done:
		return p.err
	case <-ctx.Done():
		return fmt.Errorf("wait for node %d to end: %w", id, context.Cause(ctx))
	}
}

// Shutdown ends every node, and removes a temporary directory unless keep is set. If the
// directory stays, the nodes get SIGTERM, so that their files are complete. Otherwise they
// are killed, which is faster. Shutdown may be called again.
func (c *Cluster) Shutdown(keep bool) {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return
	}
	c.closed = true
	running := c.running
	c.mu.Unlock()

	var ends sync.WaitGroup
	for _, p := range running {
		switch {
		case p == nil || !p.running():
		case c.temp && !keep:
			ends.Go(func() { _ = p.kill() })
		default:
			ends.Go(func() { p.terminate(terminateGrace) })
		}
	}
	ends.Wait()
	for _, p := range running {
		if p != nil {
			<-p.done
		}
	}
	c.fork.close()
	c.http.CloseIdleConnections()
	for _, client := range c.roster.Load().apis {
		client.Close()
	}
	_ = c.ports.Close()
	if !keep {
		c.removeTemp()
	}
}

func (c *Cluster) removeTemp() {
	if !c.temp {
		return
	}
	// A PostgreSQL server ends shortly after its node, and may still write files.
	for range removeAttempts {
		if os.RemoveAll(c.dir) == nil {
			return
		}
		time.Sleep(pollEvery)
	}
}

// lastLine returns the last line of a file, or the reason why there is none.
func lastLine(path string) string {
	const tail = 4096
	f, err := os.Open(path)
	if err != nil {
		return "no log: " + err.Error()
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && info.Size() > tail {
		_, _ = f.Seek(-tail, io.SeekEnd)
	}
	raw, _ := io.ReadAll(io.LimitReader(f, tail))
	text := strings.TrimSpace(string(raw))
	if text == "" {
		return "its log is empty"
	}
	return strings.TrimSpace(text[strings.LastIndexByte(text, '\n')+1:])
}
