package health

import (
	"context"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
)

// BreakDeadlock ends the sessions of a replica that wait for a lock, if logins hang and the replay waits for sessions.
//
// A session keeps its snapshot while it waits for a lock that only later WAL releases. If the replay then has to wait
// for that snapshot, PostgreSQL detects no deadlock, and max_standby_streaming_delay may set no limit. The node cannot
// log in either, so it goes by the titles of the processes. Sessions that are running or idle stay.
func (m *Monitor) BreakDeadlock(ctx context.Context) {
	hangs := func() bool {
		v := m.Vitals.Look()
		return v.primacy == nil && v.mute > faultAfter && !m.Store.InProduction()
	}
	if !hangs() || !process.ReplayWaits(m.Server.Data()) {
		return
	}
	// New sessions hold up the next records in the same way, and the title shows each wait only after half a second.
	ended := 0
	for began := time.Now(); ctx.Err() == nil && hangs() && time.Since(began) < pace.PatienceShort; {
		waiters := process.OfLockWaiters(m.Server.Data())
		process.SignalAll(waiters, syscall.SIGTERM)
		ended += len(waiters)
		_ = role.Sleep(ctx, pace.PollBusy) // the loop checks ctx
	}
	if ended > 0 {
		m.Server.Log.Warn("ended sessions on this replica that waited for a lock while logins and the replay of WAL hung",
			"number", ended)
	}
}
