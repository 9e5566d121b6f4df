package health

import (
	"context"
	"fmt"
	"syscall"

	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
)

// WatchReceiver escalates against a WAL receiver that hangs, or has passed the relay. It is called once a second.
func (m *Monitor) WatchReceiver(context.Context) {
	before, hangs := m.overdue.Look(), map[int]decide.Hang{}
	defer m.overdue.Set(hangs)
	if !m.isOverdue() {
		return
	}
	receivers, _ := m.Store.Receivers() // the follower stops a server that this node has not started
	for _, pid := range receivers {
		h := before[pid]
		step := h.Hurry(process.Work(pid), !m.Relay.Progress().Asking)
		switch hangs[pid] = h; {
		case step == decide.Remind:
			m.Server.Log.Warn("the WAL receiver hangs or has passed this node, and is told to exit", "pid", pid)
			_, _ = syscall.Kill(pid, syscall.SIGTERM), syscall.Kill(pid, syscall.SIGCONT) // it may have exited
		case step == decide.Kill && m.isOverdue() && process.Work(pid) == h.Work: // the look may be old by now
			_ = syscall.Kill(pid, syscall.SIGKILL)
			m.Server.Log.Error("killing the WAL receiver, which does not exit; PostgreSQL then restarts", "pid", pid)
		}
	}
}

func (m *Monitor) isOverdue() bool {
	now, p := m.Role.Look(), m.Server.Current()
	return (now.Primacy == nil || now.Phase == role.Promoting) &&
		decide.Overdue(m.Relay.Progress(), p != nil && p.Promoted.Load())
}

// hungReceiver returns the fault of a WAL receiver that does not exit, or "".
func (m *Monitor) hungReceiver() string {
	for pid, h := range m.overdue.Look() {
		if h.Looks >= decide.RemindAt && syscall.Kill(pid, 0) == nil {
			return fmt.Sprintf("the WAL receiver (pid %d) hangs, so this node confirms no commit and cannot vote: "+
				"the node ends it, unless it works or waits for the disk", pid)
		}
	}
	return ""
}
