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
	now, p, before, looks := m.Role.Look(), m.Server.Current(), m.overdue.Look(), map[int]int{}
	defer m.overdue.Set(looks)
	if now.Primacy != nil && now.Phase != role.Promoting ||
		!decide.Overdue(m.Relay.Progress(), p != nil && p.Promoted.Load()) {
		return
	}
	receivers, _ := m.Store.Receivers() // the follower stops a server that this node has not started
	for _, pid := range receivers {
		looks[pid] = before[pid] + 1
		switch decide.Hurry(looks[pid], process.State(pid) == process.OnDisk) {
		case decide.Remind:
			m.Server.Log.Warn("the WAL receiver hangs or has passed this node, and is told to exit", "pid", pid)
			_, _ = syscall.Kill(pid, syscall.SIGTERM), syscall.Kill(pid, syscall.SIGCONT) // it may have exited
		case decide.Kill:
			m.Server.Log.Error("killing the WAL receiver, which does not exit; PostgreSQL then restarts", "pid", pid)
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}

// hungReceiver returns the fault of a WAL receiver that does not exit, or "".
func (m *Monitor) hungReceiver() string {
	for pid, looks := range m.overdue.Look() {
		if looks >= decide.RemindAt && syscall.Kill(pid, 0) == nil {
			return fmt.Sprintf("the WAL receiver (pid %d) hangs, so this node confirms no commit and cannot vote: "+
				"the node ends it, unless it waits for the disk", pid)
		}
	}
	return ""
}
