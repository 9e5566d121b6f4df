package primary

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/health"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// cheapMove is how much of its last WAL file a replica may have to receive again while commits wait for it.
const cheapMove = 4 << 20

// Streams decides which replica may give up its stream, and when.
//
// A server that shuts down accepts no stream, so a replica without one would lack the last WAL, and confirm none of the
// last commits. So a replica asks the primary's node before it gives up a stream that works. That node refuses during a
// handover, and begins one only when the replicas that it needs are back.
type Streams struct {
	Role   *role.State
	Server *process.Server
	Usher  *stream.Usher
	Quick  *session.Session
	Vitals *role.Shared[health.Vitals]
}

// mayMove reports whether commits can do without a node for the time of its move, or that time is short. A new stream
// begins at the start of the last WAL file. idle means that no commit has come lately.
func mayMove(all session.Senders, id protocol.NodeID, q protocol.WriteQuorum, fileSize uint64, idle bool) bool {
	without := all.DurableWithout(id, q)
	return without != 0 && without+cheapMove >= all.Own() || idle || uint64(all.Own())%fileSize <= cheapMove
}

// Offer returns the name for the direct stream of a replica, or why that replica must not move now.
func (s *Streams) Offer(id protocol.NodeID, epoch protocol.Epoch) (string, error) {
	// The names come first. Those of a later server must not be given for this epoch.
	names, now, v := s.Server.Names(), s.Role.Look(), s.Vitals.Look()
	if err := now.Serves(epoch); err != nil {
		return "", err
	}
	if len(v.Senders) == 0 {
		return "", errors.New("the primary's node has not seen its WAL senders yet")
	}
	if names.Node(now.Primacy.Quorum, names.Direct(id)) != id {
		return "", errors.New("the write quorum does not include this replica")
	}
	w, err := wal.Open(s.Server.Data())
	if err != nil {
		return "", err
	}
	if !mayMove(v.Senders, id, now.Primacy.Quorum, w.SegmentSize, v.Idle) {
		return "", errors.New("commits need this replica, so it moves when the primary has begun a new WAL file")
	}
	return names.Direct(id), nil
}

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
		rows, err := s.Quick.Query(ctx, session.Forever, `SELECT pg_terminate_backend(pid) FROM pg_stat_get_activity(NULL)
			WHERE backend_type = 'walsender' AND application_name = '`+name+`'`)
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

// MayLeave returns nil unless a lock would keep a replica from coming back, or ifSpare is set and spare objects.
func (s *Streams) MayLeave(ctx context.Context, id protocol.NodeID, ifSpare bool) error {
	if ifSpare {
		if err := s.spare(ctx, id); err != nil {
			return err
		}
	}
	if _, err := s.Quick.Query(ctx, pace.Poll, health.TryLoginLocks); pgwire.Code(err) == health.LockNotAvailable {
		return errors.New("a lock on a system catalog would keep the next stream from logging in")
	}
	return nil
}

// spare returns nil if commits go on without a replica, and all that have given up their streams are back.
func (s *Streams) spare(ctx context.Context, id protocol.NodeID) error {
	now, p := s.Role.Look(), s.Server.Current()
	if now.Primacy == nil || p == nil || len(now.Quorum.Nodes) > 0 && !p.Launch.Counts(now.Quorum) {
		return errors.New("the primary has to restart first")
	}
	q, absent := now.Primacy.Quorum, s.absentees(now.Primacy.Quorum)
	delete(absent, id)
	for wanted, began := protocol.LSN(0), time.Now(); time.Since(began) < pace.PatienceBrief; {
		all, err := s.Quick.Senders(ctx, q)
		if err != nil {
			return err
		}
		if len(stillAbsent(all, absent)) > 0 {
			return stream.ErrNotItsTurn
		}
		if wanted = cmp.Or(wanted, all.Own()); all.DurableWithout(id, q) >= wanted {
			return nil
		}
		if err := role.Sleep(ctx, 2*pace.Tick); err != nil { // a replica may ask in vain while another is dead
			return err
		}
	}
	return errors.New("commits need this replica")
}

// absentees returns the nodes that have just given up their streams by choice, with the names of their next senders.
func (s *Streams) absentees(q protocol.WriteQuorum) map[protocol.NodeID]string {
	absent := map[protocol.NodeID]string{}
	for _, id := range q.Nodes {
		if name, expected := s.Usher.Expected(id); expected {
			absent[id] = name
		}
	}
	return absent
}

// stillAbsent returns the absentees whose next senders do not work yet.
func stillAbsent(all session.Senders, absent map[protocol.NodeID]string) map[protocol.NodeID]string {
	absent = maps.Clone(absent)
	maps.DeleteFunc(absent, func(_ protocol.NodeID, name string) bool { return name != "" && all.Beat(name).Written != 0 })
	return absent
}

// awaitStreams waits for the nodes that have given up their streams by choice, if the next primary is among them or
// commits need them. Clients go on meanwhile.
func (s *Streams) awaitStreams(ctx context.Context, q protocol.WriteQuorum, to protocol.NodeID) {
	for {
		absent := s.absentees(q)
		if len(absent) == 0 {
			return
		}
		all, err := s.Quick.Senders(ctx, q)
		if _, is := absent[to]; err != nil && !is { // a server that does not answer serves nobody meanwhile
			return
		}
		if err == nil && canSpare(all, absent, q, to) || role.Sleep(ctx, pace.PollUrgent) != nil {
			return
		}
	}
}

// canSpare reports whether a handover need not wait for absent nodes, which have the names of their next senders.
func canSpare(all session.Senders, absent map[protocol.NodeID]string, q protocol.WriteQuorum, to protocol.NodeID) bool {
	absent = stillAbsent(all, absent)
	_, lacksTarget := absent[to]
	return len(absent) == 0 || !lacksTarget && q.Durable(func(id protocol.NodeID) protocol.LSN {
		if _, is := absent[id]; is {
			return 0
		}
		return all.Flushed(id)
	}) != 0
}
