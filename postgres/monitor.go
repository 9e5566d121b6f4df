package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// sampleEvery is the time between two observations of whether the server works.
	sampleEvery = 250 * time.Millisecond
	// faultAfter is how long commits, queries or the stream of WAL may stand still before that is a fault.
	faultAfter = 1500 * time.Millisecond
	// pingEvery is the time between two connection attempts, and pingTimeout limits each.
	pingEvery, pingTimeout = 500 * time.Millisecond, 1500 * time.Millisecond
	// pingsAtRest is how many of them are due from one to the next while nothing points to a fault.
	pingsAtRest = 6
	// maxMissedPings is how many of them in a row a postmaster may leave unanswered: about ten seconds. They
	// are counted, not timed, because a node that was suspended has not asked.
	maxMissedPings = 5
	// maxLockedOut is how many samples may find that commits wait while a lock holds up logins: about five seconds.
	maxLockedOut = 20

	// tryLoginLocks fails with lockNotAvailable if new sessions would wait. The planner locks the indexes too.
	tryLoginLocks = "SET LOCAL lock_timeout = 1; SELECT FROM pg_authid LIMIT 0; SELECT FROM pg_database LIMIT 0; " +
		"SELECT FROM pg_db_role_setting LIMIT 0"
	lockNotAvailable = "55P03"

	// The faults of a primary and of a replica between which no WAL flows.
	faultNoQuorum = "commits wait, because too few replicas confirm them"
	faultNoWAL    = "PostgreSQL gets no WAL from the primary"
	// faultWALHangs is the fault of a primary whose own WAL does not reach the disk.
	faultWALHangs = "commits wait, because PostgreSQL's write to pg_wal does not end: check that disk"
)

// monitor finds out whether the server works for its clients, and what needs attention.
type monitor struct {
	db      *DB
	delayed atomic.Bool // recovery_min_apply_delay is set

	// Owned by sample:
	flowed    time.Time                   // when commits or WAL last got through
	streamed  *process.Postmaster[launch] // the server that has had a working stream since it became ready
	answered  time.Time
	confirmed protocol.LSN
	received  protocol.LSN
	way       string
	lockedOut int // see maxLockedOut
	flush     flushWatch
	replay    replayWatch

	pings int       // owned by ping
	port  portWatch // owned by watchPort

	// Owned by review:
	reviews     int
	reviewed    protocol.LSN // the end of the WAL when the slots were last tended
	differences []string
	anchor      anchor

	mu         sync.Mutex
	sampled    *primacy // in which vitals were taken
	sampledAt  time.Time
	vitals     vitals
	safe       protocol.Position // the last that a primary of this node knew to be on a write quorum
	warnings   []string
	unarchived error
	full       string // a directory of the server whose disk is full
	closedPort string // a warning about the primary's port
}

// vitals is an observation of a running server.
type vitals struct {
	server      *process.Postmaster[launch]
	ready       bool
	deaf        bool          // the postmaster has not answered the last connection attempt
	mute        time.Duration // since a new session would last have got an answer, be it a refusal
	still       time.Duration // since commits or WAL last got through
	unfed       bool          // the replica has had no working stream since it became ready
	walHangs    bool          // see flushWatch
	refusal     *pgwire.Error // of the primary
	replayLag   uint64
	replayed    protocol.LSN
	replayStill time.Duration // see replayWatch
	keepsUp     bool          // the replica has replayed all that it had at the sample before
	way         string        // the value of decide.WaySetting
	senders     senders       // of a primary
	idle        bool          // the primary has flushed nothing since the sample before
}

// Condition implements failover.ConditionReporter.
func (db *DB) Condition() failover.Condition {
	now, data, m := db.look(), db.store.look(), db.monitor
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.vitals
	if m.sampled != now.primacy { // the role has just changed
		v = vitals{ready: now.primacy != nil && now.phase == serving}
		if now.primacy != nil && now.phase == promoting { // a promotion waits for the replay
			v.replayLag = m.vitals.replayLag
		}
	}
	if now.primacy != nil && m.sampled == now.primacy { // a sample may be late, or this node may have been suspended
		v.still += min(time.Since(m.sampledAt), 2*sampleEvery)
	}
	v.ready = v.ready && db.server.postmaster.Running()
	c := failover.Condition{Fault: diagnose(now, data, v), ReplayLag: v.replayLag, Warnings: m.warnings, Copy: data.copy}
	c.Stream, c.StreamReason = db.mover.way()
	settings, aboutSettings := db.applier.look()
	c.Settings, c.Warnings = settings, slices.Concat(c.Warnings, aboutSettings)
	if c.Fault == "" && now.primacy == nil && db.server.cfg.Guard != "" && db.server.withheld.Load() {
		c.Fault = faultWithheld
	}
	c.Disconnected = strings.HasPrefix(c.Fault, faultNoWAL) || c.Fault == faultWithheld
	c.CannotCommit = c.Fault == faultNoQuorum || c.Fault == faultWALHangs
	if m.full != "" {
		c.Fault = "the disk of " + m.full + " is full: free space on it"
		c.Disconnected, c.CannotCommit = false, now.primacy != nil
	}
	if reason := cmp.Or(data.origin.Foreign, now.foreign); reason != "" {
		c.Fault, c.Disconnected = db.server.keeps(reason), false
	}
	if data.restored() {
		c.Warnings = append([]string{"the data is a restored backup, and this node has no vote until it has caught up. " +
			"If neither the primary nor restore_command has the WAL, run: " + db.server.recopyCommand()}, c.Warnings...)
	}
	if refusal := db.server.refusal(now); refusal != "" {
		c.Warnings = append([]string{refusal}, c.Warnings...)
	}
	if m.closedPort != "" && now.primacy == nil {
		c.Warnings = append([]string{m.closedPort}, c.Warnings...)
	}
	if m.unarchived != nil {
		c.Warnings = append([]string{fmt.Sprintf("the archive may lack the WAL files in %s (%v): repair it, or archive "+
			"and remove them yourself", db.server.path(spoolDir), m.unarchived)}, c.Warnings...)
	}
	return c
}

// diagnose returns why clients cannot use a server, or "".
func diagnose(now standing, data holding, v vitals) string {
	because := ""
	switch {
	case now.trouble != nil:
		because = ": " + now.trouble.Error()
	case v.refusal != nil: // the server has asked for WAL since its last crash
		because = ": " + v.refusal.Error()
	case now.crash != nil:
		because = ": " + now.crash.Error()
	}
	switch {
	case data.state != hasData:
		return "PostgreSQL has no data yet" + because
	case !v.ready:
		return "PostgreSQL accepts no connections" + because
	case v.walHangs:
		return faultWALHangs
	case v.deaf:
		return "PostgreSQL does not answer connection attempts"
	case v.mute > faultAfter:
		return "PostgreSQL does not answer queries: look for a lock on a system catalog"
	case v.replayStill > replayPatience/4:
		return "the replay of WAL stands still at " + wal.FormatLSN(v.replayed) +
			": the node restarts PostgreSQL if that lasts"
	case v.still > faultAfter && now.primacy != nil:
		return faultNoQuorum
	case v.still > faultAfter:
		return faultNoWAL + because
	case v.unfed && now.primacy == nil: // its data may be of any age
		return faultNoWAL + cmp.Or(because, " yet")
	}
	return ""
}

// sample takes the vitals.
func (m *monitor) sample(ctx context.Context) {
	db, now := m.db, m.db.look()
	p := db.server.postmaster.Current()
	v := vitals{server: p, ready: db.server.postmaster.Status(p) == "ready",
		deaf: p != nil && p.Missed.Load() > 0}
	elected := now.primacy != nil
	if now.phase == promoting {
		now.primacy = nil
	}
	var flows bool
	var fed time.Time
	var err error
	if now.primacy != nil {
		flows, err = m.sampleCommits(ctx, now.primacy.Quorum, &v)
		v.walHangs = m.flush.hangs()
	} else {
		m.flush = flushWatch{}
		flows = !now.target.named() && !elected
		fed, err = m.sampleReplay(ctx, &v)
	}
	// After an answer, the next sample leaves this out. The fault is timed from that answer, so it comes no later.
	rests := err == nil && time.Since(m.answered) < sampleEvery*3/2
	if err == nil && !rests {
		_, err = db.quick.query(ctx, sampleEvery, tryLoginLocks)
	}
	m.breakLockout(now.primacy, flows, err)
	at := time.Now()
	if flows || !v.ready { // a new role starts no new period of grace
		m.flowed = at
	} else if fed.After(m.flowed) {
		m.flowed = fed
	}
	if !rests && !errors.Is(err, context.DeadlineExceeded) && pgwire.Code(err) != lockNotAvailable || m.answered.IsZero() {
		m.answered = at
	}
	if !v.ready {
		m.streamed = nil
	} else if at.Sub(fed) <= faultAfter {
		m.streamed = p
	}
	v.unfed = m.streamed != p
	v.still, v.mute = at.Sub(m.flowed), at.Sub(m.answered)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.vitals, m.sampled, m.sampledAt = v, now.primacy, at
	if len(v.senders) > 0 && v.senders[0].confirmed > now.primacy.fork.LSN { // earlier WAL is not of this timeline
		m.safe = protocol.Position{Timeline: now.primacy.Epoch, LSN: v.senders[0].confirmed}
	}
}

// confirmedIn returns how far a write quorum has the WAL of a primacy, at least.
func (m *monitor) confirmedIn(p *primacy) protocol.LSN {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.safe.Timeline != p.Epoch {
		return 0
	}
	return m.safe.LSN
}

// breakLockout ends a primacy whose replicas cannot log in because of a lock. A commit keeps its locks while it
// waits for those replicas, and PostgreSQL does not see that deadlock. Cancelling the commit would show it to
// clients without a quorum.
func (m *monitor) breakLockout(p *primacy, flows bool, login error) {
	switch {
	case p == nil || flows || login == nil:
		m.lockedOut = 0
	case pgwire.Code(login) == lockNotAvailable:
		if m.lockedOut++; m.lockedOut == maxLockedOut {
			p.fail(errors.New("commits wait for replicas, and a lock on a system catalog keeps those from logging in"))
		}
	}
}

// sampleCommits reports whether a quorum has all WAL, or more than last time. It writes nothing.
func (m *monitor) sampleCommits(ctx context.Context, q protocol.WriteQuorum, v *vitals) (bool, error) {
	all, err := listSenders(ctx, m.db.quick, q)
	if err == nil {
		m.db.usher.Tell(all.beat)
		v.senders, v.idle = all, all.own() == m.flush.flushed
		m.flush.observe(all.own(), func() bool {
			rows, err := m.db.quick.query(ctx, sampleEvery, walWriters)
			return err == nil && len(rows) > 0
		})
	}
	if err != nil || q.Copies <= 1 {
		return !errors.Is(err, context.DeadlineExceeded), err // a refusal says nothing about commits
	}
	before := m.confirmed
	m.confirmed = q.Durable(all.flushed)
	return m.confirmed > before || m.confirmed >= all.own(), nil
}

// sampleReplay returns when a working stream last got through in both directions, or the zero time.
func (m *monitor) sampleReplay(ctx context.Context, v *vitals) (time.Time, error) {
	before, end := m.received, m.db.store.wal.Known()
	if m.received = end; end != before {
		m.db.relay.NoteArrival()
	}
	rows, err := m.db.quick.query(ctx, sampleEvery,
		"SELECT pg_last_wal_replay_lsn(), current_setting('"+decide.WaySetting+"', true)")
	p := m.db.relay.Progress()
	if err == nil {
		p.Replayed, m.way = wal.LSNOrZero(rows[0][0]), rows[0][1]
	}
	if v.refusal, v.way = p.Refusal, m.way; p.Replayed != 0 {
		v.replayLag, v.keepsUp = uint64(end-min(end, p.Replayed)), p.Replayed >= before
	}
	m.replay.observe(time.Now(), p.Replayed, err == nil && v.replayLag > 0,
		func() string { return process.ReplayWork(m.db.server.path(dataDir)) }, func() bool {
			rows, err := m.db.quick.query(ctx, sampleEvery, replayCause)
			return err != nil || len(rows) > 0
		})
	v.replayStill, v.replayed = m.replay.still, p.Replayed
	if heard := time.Now().Add(-p.Silent); heard.Before(p.Fed) {
		return heard, err
	}
	return p.Fed, err
}

// look returns the last vitals.
func (m *monitor) look() vitals {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.vitals
}

// ping ends the primacy if the postmaster hangs. The follower restarts a replica.
func (m *monitor) ping(ctx context.Context) {
	s, p := m.db.server, m.db.server.postmaster.Current()
	if s.postmaster.Status(p) != "ready" {
		return
	}
	// Each attempt makes the postmaster start a process, so one that sleeps as usual is asked less often.
	if m.pings++; m.pings%pingsAtRest != 0 && p.Missed.Load() == 0 && process.Sleeps(p.Cmd.Process.Pid) {
		return
	}
	attempt, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	err := s.ping(attempt)
	if err == nil || errors.Is(err, io.EOF) || ctx.Err() != nil {
		p.Missed.Store(0)
		return
	}
	<-attempt.Done() // an attempt that fails at once does not shorten the limit
	p.Missed.Add(1)
	if primacy := m.db.look().primacy; hangs(p) && primacy != nil && s.postmaster.Current() == p {
		primacy.fail(fmt.Errorf("PostgreSQL has not answered %d connection attempts in a row: %w", maxMissedPings, err))
	}
}

func (m *monitor) archive(ctx context.Context) {
	err := m.db.server.archiveSpool(ctx)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.unarchived = err
}

// hangs reports whether a postmaster has long answered no connection attempt.
func hangs(p *process.Postmaster[launch]) bool { return p.Missed.Load() >= maxMissedPings }
