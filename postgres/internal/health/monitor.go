// Package health finds out what clients and operators would see: whether the server works, and what needs attention.
package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// faultAfter is how long commits, queries or the stream of WAL may stand still before that is a fault.
	// For commits and WAL, it is a floor for decide.Flow. It also limits a connection attempt.
	faultAfter = 1500 * time.Millisecond
	// PingEvery is the time between two such attempts.
	PingEvery = 2 * pace.Poll
	// pingsAtRest is how many of them are due from one to the next while nothing points to a fault.
	pingsAtRest = int(3 * pace.PollSlow / PingEvery)
	// maxMissedPings is how many of them in a row a postmaster may leave unanswered: about ten seconds. They
	// are counted, not timed, because a node that was suspended has not asked.
	maxMissedPings = int32(2 * pace.Patience / (faultAfter - faultAfter%PingEvery + PingEvery))
	// lockoutAfter is how long commits may wait while a lock holds up logins. Like the wait of any primary that cannot
	// commit, it grows with distance. It is counted in samples, so that a pause of the machine does not use it up.
	lockoutAfter = pace.PatienceShort

	// TryLoginLocks fails with LockNotAvailable if new sessions would wait. The planner locks the indexes too.
	TryLoginLocks = "SET LOCAL lock_timeout = 1; SELECT FROM pg_authid LIMIT 0; SELECT FROM pg_database LIMIT 0; " +
		"SELECT FROM pg_db_role_setting LIMIT 0"
	LockNotAvailable = "55P03"

	// The faults of a primary and of a replica between which no WAL flows.
	faultNoQuorum = "commits wait, because too few replicas confirm them"
	FaultNoWAL    = "PostgreSQL gets no WAL from the primary"
	// faultWALHangs is the fault of a primary whose own WAL does not reach the disk.
	faultWALHangs = "commits wait, because PostgreSQL's write to pg_wal does not end: check that disk"

	// warnCatchUp is for a primary that would have faultNoQuorum if its replicas did not advance.
	warnCatchUp = "commits wait for a replica that catches up"

	faultWithheld = "PostgreSQL refuses reads, because it was primary and may have commits that no quorum has confirmed"
	readAnyway    = "To read or dump it anyway, connect as a superuser with PGOPTIONS='-c aiondb_guard.read_anyway=on'"
)

// Monitor finds out whether the server works for its clients.
type Monitor struct {
	Role    *role.State
	Server  *process.Server
	Store   *data.Store
	Tenure  *data.Tenure
	Relay   *stream.Relay
	Usher   *stream.Usher
	Quick   *session.Session
	Delayed *atomic.Bool        // recovery_min_apply_delay is set
	Vitals  role.Shared[Vitals] // of the last sample

	// Owned by Sample:
	flowed    time.Time           // when commits or WAL last got through
	streamed  *process.Postmaster // the server that has had a working stream since it became ready
	answered  time.Time
	confirmed protocol.LSN
	received  protocol.LSN
	way       string
	wayRead   bool
	lockedOut int // see lockoutAfter
	flush     flushWatch
	advance   advanceWatch
	arrival   arrivalWatch
	backlog   backlog
	replay    ReplayWatch
	// unlocked is where the replay stood when logins last needed no wait, or 0. On a replica, only WAL brings such locks.
	unlocked protocol.LSN
	locked   bool // the last TryLoginLocks has failed

	pings     int                                // owned by Ping
	full      role.Shared[string]                // a directory of the server whose disk is full
	filesGone atomic.Pointer[process.Postmaster] // a server whose files are gone
	overdue   role.Shared[map[int]decide.Hang]   // by the process ID of the WAL receiver
}

// Vitals is an observation of a running server.
type Vitals struct {
	Server      *process.Postmaster
	primacy     *role.Primacy // in which it was taken
	at          time.Time
	Safe        protocol.Position // the last that a primary of this node knew to be on a write quorum
	ready       bool
	deaf        bool          // the postmaster has not answered the last connection attempt
	mute        time.Duration // since a new session would last have got an answer, be it a refusal
	still       time.Duration // since commits or WAL last got through
	distance    pace.Distance // of the nodes that those depend on, with queues and repeated packets
	path        pace.Distance // the same without them
	unconfirmed time.Duration // for so long, the oldest WAL of a primary has waited for a quorum
	unfed       bool          // the replica has had no working stream since it became ready
	awaitsWAL   bool          // the replica lacks WAL, or has a direct stream, so each sample should find progress
	walHangs    bool          // see flushWatch
	starved     bool          // see Starved
	refusal     *pgwire.Error // of the primary
	replayLag   uint64
	Replayed    protocol.LSN
	ReplayStill time.Duration   // see ReplayWatch
	KeepsUp     bool            // the replica has replayed all that it had at the sample before
	Way         string          // the value of decide.WaySetting
	WayRead     bool            // the server has said that value
	Senders     session.Senders // of a primary
	Idle        bool            // the primary has flushed nothing since the sample before
}

// Condition returns the fault of the server, and the warnings that explain why clients cannot read it.
func (m *Monitor) Condition() failover.Condition {
	now, held := m.Role.Look(), m.Store.Look()
	v := m.Vitals.Look()
	if sampled := v; v.primacy != now.Primacy { // the role has just changed
		v = Vitals{ready: now.Primacy != nil && now.Phase == role.Serving}
		if now.Primacy != nil && now.Phase == role.Promoting { // a promotion waits for the replay
			v.replayLag = sampled.replayLag
		}
	} else if now.Primacy != nil || v.awaitsWAL { // a sample may be late, or this node may have been suspended
		v.still += min(time.Since(v.at), 2*pace.Poll)
	}
	v.ready = v.ready && m.Server.Running()
	c := failover.Condition{Fault: cmp.Or(m.hungReceiver(), diagnose(now, held, v)), ReplayLag: v.replayLag,
		Copy: held.Copy}
	if c.Fault == "" && now.Primacy == nil && m.Server.InUse().Guard != "" && m.Tenure.Withheld.Load() {
		c.Fault = faultWithheld
	}
	c.Disconnected = strings.HasPrefix(c.Fault, FaultNoWAL) || c.Fault == faultWithheld
	c.CannotCommit = cannotCommit(c.Fault, v)
	if !v.ready && held.State == data.HasData && held.Copy == nil && m.Server.Failures.Load() > 1 { // one is a crash
		c.FaultCode = codes.PostgresStartFailed
	}
	if c.Fault != "" && now.Primacy == nil {
		if v.starved {
			c.Fault = "the disk of " + m.Server.WAL().Path + " has no room for another WAL file: free space on it"
		}
		if v.starved || now.Trouble != nil && process.OutOfSpace(now.Trouble.Error()) {
			c.FaultCode = codes.DatabaseDiskFull
		}
	}
	if full := m.full.Look(); full != "" {
		c.Fault, c.FaultCode = "the disk of "+full+" is full: free space on it", codes.DatabaseDiskFull
		c.Disconnected, c.CannotCommit = false, now.Primacy != nil
	}
	if p := m.filesGone.Load(); p != nil && !p.Ended.Load() { // the node itself moves only the data of a stopped server
		c.Fault, c.FaultCode = "the files of the running PostgreSQL are gone from "+m.Server.Data(), ""
		c.Disconnected, c.CannotCommit = false, now.Primacy != nil
	}
	if reason := cmp.Or(held.Origin.Foreign, now.Foreign); reason != "" {
		c.Fault, c.FaultCode, c.Disconnected = m.Server.Keeps(reason, now.Target.Named()), "", false
	}
	warnings := m.refusal(now)
	if c.Fault == "" && now.Primacy != nil && v.unconfirmed > decide.Flow(faultAfter, v.distance) {
		warnings.Add(codes.PostgresCommitsWait, warnCatchUp)
	}
	if held.Restored() {
		advice := "If neither the primary nor restore_command has the WAL, run: " + m.Server.RecopyCommand()
		if !now.Target.Named() {
			advice = "That needs a primary. If no other node has the data, finish the restore without the nodes, and let a " +
				"new cluster adopt it: see " + conf.PointInTime
		}
		warnings.Add(codes.PostgresBackupCatchingUp,
			"the data is a restored backup, and this node has no vote until it has caught up. "+advice)
	}
	c.Findings = warnings
	return c
}

// refusal returns a warning if the guard keeps clients from reading a server, with the ways out.
func (m *Monitor) refusal(now role.Standing) codes.List {
	switch {
	case m.Server.InUse().Guard == "" || !m.Server.Running():
	case now.Primacy == nil && m.Tenure.Withheld.Load() && !now.Target.Named():
		return codes.Of(codes.PostgresReadsWithheld, faultWithheld+". That ends when it follows a primary. "+readAnyway)
	case now.LeaseIsOver():
		return codes.Of(codes.PostgresNoLease,
			"PostgreSQL refuses queries, because it has no lease. While failover is paused, that lasts until "+
				"a majority is back. "+readAnyway+". Or restart this node: it then serves reads as a replica, if all its "+
				"commits were confirmed")
	}
	return nil
}

// diagnose returns why clients cannot use a server, or "".
func diagnose(now role.Standing, held data.Holding, v Vitals) string {
	because := ""
	switch {
	case now.Sealed.LSN != 0:
		because = ": an upgrade converts its data"
	case now.Trouble != nil:
		because = ": " + now.Trouble.Error()
	case v.refusal != nil: // the server has asked for WAL since its last crash
		because = ": " + v.refusal.Error()
	case now.Crash != nil:
		because = ": " + now.Crash.Error()
	}
	stands := v.still > decide.Flow(faultAfter, v.path) // a few lost packets must not keep the probes green for seconds
	switch {
	case held.State != data.HasData:
		return "PostgreSQL has no data yet" + because
	case !v.ready:
		return "PostgreSQL accepts no connections" + because
	case v.walHangs:
		return faultWALHangs
	case v.deaf:
		return "PostgreSQL does not answer connection attempts"
	case v.mute > faultAfter:
		return "PostgreSQL does not answer queries: look for a lock on a system catalog"
	case v.ReplayStill > ReplayPatience:
		return "the replay of WAL stands still at " + wal.FormatLSN(v.Replayed) +
			": the node restarts PostgreSQL if that lasts"
	case stands && now.Primacy != nil:
		return faultNoQuorum
	case stands:
		return FaultNoWAL + because
	case v.unfed && now.Primacy == nil: // its data may be of any age
		return FaultNoWAL + cmp.Or(because, " yet")
	}
	return ""
}

// cannotCommit reports whether a fault is a reason to replace the primary. The fault goes by the round trip of an empty
// link. This goes by the longer one of a congested link, over which a replica may still be logging in.
func cannotCommit(fault string, v Vitals) bool {
	return fault == faultWALHangs || fault == faultNoQuorum && v.still > decide.Flow(faultAfter, v.distance)
}

// Sample takes the vitals.
func (m *Monitor) Sample(ctx context.Context) {
	now, p := m.Role.Look(), m.Server.Current()
	v := Vitals{Server: p, ready: p.Ready(), deaf: p != nil && p.Missed.Load() > 0}
	if v.ready {
		m.Server.Failures.Store(0)
	}
	elected := now.Primacy != nil
	if now.Phase == role.Promoting {
		now.Primacy = nil
	}
	var flows bool
	var fed time.Time
	var err error
	// After an answer, the next sample asks less. The fault is timed from that answer, so it comes no later.
	rests := time.Since(m.answered) < pace.Poll*3/2
	peers := []protocol.NodeID{now.Target.Primary}
	if now.Primacy != nil {
		flows, err = m.sampleCommits(ctx, now.Primacy.Quorum, &v)
		v.walHangs, peers = m.flush.hangs(), now.Primacy.Quorum.Nodes
		if len(v.Senders) > 0 {
			fed = m.advance.observe(time.Now(), now.Primacy.Quorum, v.Senders)
		}
	} else {
		m.flush, m.advance = flushWatch{}, advanceWatch{}
		fed, flows, err = m.sampleReplay(ctx, &v, rests)
		flows = flows || !now.Target.Named() && !elected
	}
	v.distance, v.path = m.Server.Distances.To(peers...), m.Server.Distances.Path(peers...)
	if err != nil || elected || v.replayLag > 0 || v.Replayed != m.unlocked {
		m.unlocked = 0
	}
	// On a primary, a transaction gets an ID before it asks for a lock that holds up logins.
	unlocked := m.unlocked != 0 || v.Idle && v.Senders[0].NoWriters && !m.locked
	if rests = rests && err == nil; err == nil && !rests && !unlocked {
		_, err = m.Quick.Query(ctx, pace.Poll, TryLoginLocks)
		if m.locked = err != nil; !m.locked {
			m.unlocked = v.Replayed
		}
	}
	m.breakLockout(now.Primacy, flows || fed.After(m.flowed), err, v.distance)
	at := time.Now()
	if flows || !v.ready { // a new role starts no new period of grace
		m.flowed = at
	} else if fed.After(m.flowed) {
		m.flowed = fed
	}
	if now.Primacy == nil || !v.ready {
		m.backlog = nil
	}
	if !rests && isAnswer(err) || m.answered.IsZero() {
		m.answered = at
	}
	if !v.ready {
		m.streamed = nil
	} else if at.Sub(fed) <= decide.Flow(faultAfter, v.distance) {
		m.streamed = p
	}
	v.unfed = m.streamed != p
	v.still, v.mute = at.Sub(m.flowed), at.Sub(m.answered)
	v.primacy, v.at, v.Safe = now.Primacy, at, m.Vitals.Look().Safe
	if len(v.Senders) > 0 && v.Senders[0].Confirmed > now.Primacy.Fork.LSN { // earlier WAL is not of this timeline
		v.Safe = protocol.Position{Timeline: now.Primacy.Epoch, LSN: v.Senders[0].Confirmed}
	}
	m.Vitals.Set(v)
}

// breakLockout ends a primacy whose replicas cannot log in because of a lock. A commit keeps its locks while it
// waits for those replicas, and PostgreSQL does not see that deadlock. Cancelling the commit would show it to
// clients without a quorum.
func (m *Monitor) breakLockout(p *role.Primacy, flows bool, login error, d pace.Distance) {
	switch {
	case p == nil || flows || login == nil:
		m.lockedOut = 0
	case pgwire.Code(login) == LockNotAvailable:
		if m.lockedOut++; m.lockedOut >= int(decide.Flow(lockoutAfter, d)/pace.Poll) {
			m.lockedOut = 0
			p.Fail(errors.New("commits wait for replicas, and a lock on a system catalog keeps those from logging in"))
		}
	}
}

// sampleCommits reports whether a quorum has all WAL, or more than last time. It writes nothing.
func (m *Monitor) sampleCommits(ctx context.Context, q protocol.WriteQuorum, v *Vitals) (bool, error) {
	all, err := m.Quick.Senders(ctx, q)
	if err == nil {
		m.Usher.Tell(all.Beat)
		v.Senders, v.Idle = all, all.Own() == m.flush.flushed
		m.flush.observe(all.Own(), func() bool {
			rows, err := m.Quick.Poll(ctx, pace.Poll, walWriters)
			return err == nil && len(rows) > 0
		})
	}
	if err != nil || q.Copies <= 1 {
		return !errors.Is(err, context.DeadlineExceeded), err // a refusal says nothing about commits
	}
	before := m.confirmed
	m.confirmed = q.Durable(all.Flushed)
	v.unconfirmed = m.backlog.observe(time.Now(), all.Own(), m.confirmed)
	return m.confirmed > before || m.confirmed >= all.Own(), nil
}

// sampleReplay takes the vitals of a replica. fed is when its stream last got through in both directions, or zero.
// arrived reports that WAL has come since the last sample, which a lossy link allows while fed stands still. With
// rests, it does not ask a server that has replayed all of a direct stream.
func (m *Monitor) sampleReplay(ctx context.Context, v *Vitals, rests bool) (fed time.Time, arrived bool, err error) {
	before, end := m.received, m.Store.WAL.Known()
	if m.received = end; end != before {
		m.Relay.NoteArrival()
	}
	p := m.Relay.Progress()
	if rests && p.Direct && end != 0 && end == m.unlocked {
		p.Replayed = end
	} else {
		var rows [][]string
		rows, err = m.Quick.Poll(ctx, pace.Poll,
			"SELECT pg_last_wal_replay_lsn(), current_setting('"+decide.WaySetting+"', true), pg_last_wal_receive_lsn()")
		var received protocol.LSN
		if p = m.Relay.Progress(); err == nil {
			p.Replayed, m.way, m.wayRead, received = wal.LSNOrZero(rows[0][0]), rows[0][1], true, wal.LSNOrZero(rows[0][2])
		}
		if received != 0 { // after a restart it stays at the start of a file, until the primary writes
			received = max(received, p.Replayed)
		}
		arrived = m.arrival.note(time.Now(), received) && p.Open
	}
	if v.refusal, v.Way, v.WayRead = p.Refusal, m.way, m.wayRead; p.Replayed != 0 {
		v.replayLag, v.KeepsUp = uint64(end-min(end, p.Replayed)), p.Replayed >= before
	} else if last := m.Vitals.Look(); last.Server == v.Server { // neither the server nor a stream has told
		v.replayLag = last.replayLag
	}
	v.starved = Starved(m.Server.Data(), p, syscall.Statfs)
	// A replay that has no WAL left asks a receiver for more. A server that takes no connection yet has no clients to
	// wait for, but it cannot say whether it waits for a delay.
	m.replay.Observe(time.Now(), p.Replayed, err == nil && v.replayLag > 0 || v.Server != nil && (!p.Asking || p.Parked),
		func() string { return process.ReplayWork(m.Server.Data()) }, func() bool {
			rows, err := m.Quick.Query(ctx, pace.Poll, replayCause)
			return err != nil && (v.ready || m.Delayed.Load()) || len(rows) > 0
		})
	v.ReplayStill, v.Replayed = m.replay.Still, p.Replayed
	fed = m.arrival.fed(time.Now(), p)
	v.awaitsWAL = p.Direct || m.arrival.lacks()
	return fed, arrived, err
}

// isAnswer reports whether the result of a login or a query shows that new sessions do not hang. A refusal does, but
// the end of a session that has waited does not.
func isAnswer(err error) bool {
	const canceled, terminated = "57014", "57P01"
	code := pgwire.Code(err)
	return !errors.Is(err, context.DeadlineExceeded) && code != LockNotAvailable && code != canceled && code != terminated
}

// Ping ends the primacy if the postmaster hangs. The follower restarts a replica.
func (m *Monitor) Ping(ctx context.Context) {
	s, p := m.Server, m.Server.Current()
	if p == nil {
		return
	}
	// Each attempt makes the postmaster start a process, so one that sleeps as usual is asked less often.
	if m.pings++; m.pings%pingsAtRest != 0 && p.Missed.Load() == 0 && process.State(p.Cmd.Process.Pid) == process.Asleep {
		return
	}
	if !p.Ready() {
		return
	}
	attempt, cancel := context.WithTimeout(ctx, faultAfter)
	defer cancel()
	err := s.Ping(attempt)
	if err == nil || errors.Is(err, io.EOF) || ctx.Err() != nil {
		p.Missed.Store(0)
		return
	}
	<-attempt.Done() // an attempt that fails at once does not shorten the limit
	p.Missed.Add(1)
	if primacy := m.Role.Look().Primacy; Hangs(p) && primacy != nil && s.Current() == p {
		primacy.Fail(fmt.Errorf("PostgreSQL has not answered %d connection attempts in a row: %w", maxMissedPings, err))
	}
}

// Hangs reports whether a postmaster has long answered no connection attempt.
func Hangs(p *process.Postmaster) bool { return p.Missed.Load() >= maxMissedPings }
