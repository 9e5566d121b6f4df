package primary

import (
	"context"
	"math"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/health"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Streams shows the usher the WAL senders of the server, and ends them for it.
type Streams struct {
	Role   *role.State
	Server *process.Server
	Quick  *session.Session
	Vitals *role.Shared[health.Vitals]
}

// Observe implements stream.Host.Observe. A server that does not answer seems to have no senders.
func (s *Streams) Observe(ctx context.Context, epoch protocol.Epoch) (decide.TurnState, stream.Names) {
	p, now := s.Server.Current(), s.Role.Look() // the names of a later server must not be given for this epoch
	var all session.Senders
	o := decide.TurnState{Repeated: math.MaxUint64,
		Flushed: func(id protocol.NodeID) protocol.LSN { return all.Flushed(id) },
		Works: func(name string) bool {
			return len(all) > 0 && all.Beat(name).Written != 0 && (!s.Server.Distances.Far() || all.CaughtUp(name))
		}}
	if p == nil || now.Primacy == nil {
		return o, stream.Names{}
	}
	o.Quorum, o.Serving = now.Primacy.Quorum, now.Primacy.Epoch == epoch && now.Phase == role.Serving
	o.Outdated = len(now.Quorum.Nodes) > 0 && !p.Launch.Counts(now.Quorum)
	var err error
	if o.Serving { // a handover needs no login
		_, err = s.Quick.Query(ctx, s.Server.Distances.To().Answer(), health.TryLoginLocks)
		o.Locked = pgwire.Code(err) == health.LockNotAvailable
	}
	if all, err = s.Quick.Senders(ctx, o.Quorum); err == nil {
		v := s.Vitals.Look()
		o.Wanted, o.Idle = all.Own(), v.Idle && v.Senders.Own() == all.Own()
		if w, err := wal.Open(s.Server.Data()); err == nil {
			o.Repeated = uint64(all.Own()) % w.SegmentSize
		}
	}
	return o, p.Launch.Names
}

// terminateSenders tells the WAL senders to exit whose name meets a condition that follows, and returns their IDs.
const terminateSenders = `SELECT pid, pg_terminate_backend(pid) FROM pg_stat_get_activity(NULL)
	WHERE backend_type = 'walsender' AND application_name `

// EndSenders ends the WAL senders of a direct stream, and waits for their exit.
func (s *Streams) EndSenders(ctx context.Context, name string) error {
	p := s.Server.Current()
	if p == nil || p.Launch.Names.Node(p.Launch.Quorum, name) == protocol.NoNode { // it is from an earlier start
		return nil
	}
	// If one replica is enough, a second sender does no harm, and the replica must not wait for SQL.
	harmless := p.Launch.Quorum.Copies <= 2
	if harmless {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, session.QuickPatience)
		defer cancel()
	}
	for { // again and again, because the farewell of a sender can block on its full socket
		rows, err := s.Quick.Query(ctx, session.Forever, terminateSenders+"= '"+name+"'")
		if err == nil && len(rows) > 0 {
			err = role.Sleep(ctx, pace.PollUrgent)
		}
		if err != nil && harmless || err == nil && len(rows) == 0 {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// Remind implements stream.Host.Remind. It kills no sender, because the primary would end with it.
func (s *Streams) Remind(receiver string) {
	rows, _ := s.Quick.Query(s.Role.Life, pace.Poll, terminateSenders+"~ '^"+stream.MemberPrefix+"(.*_)?"+receiver+"$'")
	for _, row := range rows { // after an error there are none, and the replica tries again
		if pid := process.Number(row[0]); pid > 0 {
			s.Server.Log.Warn("a WAL sender does not exit, and keeps its replica out", "pid", pid, "replica", receiver)
			_ = syscall.Kill(pid, syscall.SIGCONT) // it may have exited
		}
	}
}
