package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/health"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Mover moves the stream of a replica between the relay and a direct connection. decide.Way decides.
type Mover struct {
	Role    *role.State
	Server  *process.Server
	Store   *data.Store
	Relay   *stream.Relay
	Spares  *stream.Spares
	Peers   *session.Peers
	Quick   *session.Session
	Vitals  *role.Shared[health.Vitals]
	Delayed *atomic.Bool            // recovery_min_apply_delay is set
	Renewed *role.Shared[time.Time] // when the password last changed

	// Owned by Tend:
	about    context.Context // of the target that the failures are about
	unproven time.Time       // when its timeline was last seen without a quorum
	pause    time.Duration   // after the last failure
	failure  string
	retryAt  time.Time
	ended    time.Time // of the last direct stream that was counted
	moved    time.Time // when the last move to a direct stream began
	setting  string

	slow     int          // direct streams in a row that were given up before they brought new WAL
	reached  protocol.LSN // by the last of them
	fileSize uint64       // of the WAL
	known    protocol.LSN // its end
	grown    time.Time    // when that last changed

	reason role.Shared[string] // see decide.Way
}

// Way returns the way of the WAL and the reason for it, or nothing if there is no stream.
func (m *Mover) Way() (way, reason string) {
	switch p := m.Relay.Progress(); {
	case !p.Open:
		return "", ""
	case p.Direct:
		return decide.DirectWay, ""
	}
	return decide.RelayWay, m.reason.Look()
}

// Anticipate dials the nodes that may be the next primary.
func (m *Mover) Anticipate() {
	for _, id := range m.Role.Look().Quorum.Nodes {
		if id != m.Server.Node && m.Peers.DialNode != nil {
			m.Spares.Prepare(id)
		}
	}
}

// Tend observes, decides, and takes one step.
func (m *Mover) Tend(ctx context.Context) {
	now := m.Role.Look()
	t := now.Target
	if now.Primacy == nil && decide.Unfed(m.Relay.Progress(), time.Now()) {
		m.Anticipate()
	}
	if now.Primacy != nil || !t.Named() {
		m.reason.Set("")
		return
	}
	next, reason := decide.Way(m.observe(ctx, now))
	var err error
	switch next {
	case decide.GoBack, decide.FallBack:
		if next == decide.GoBack {
			if err = m.replays(ctx); err == nil {
				err = AskTurn(m.Peers, t, decide.ToLeave(now.Quorum), true)
			}
		}
		if err == nil {
			m.Server.Log.Info("returning to the relay", "reason", reason)
			m.Relay.Leave(reason)
		}
	case decide.GoDirect:
		var route stream.Route
		m.moved = time.Now()
		if route, err = ProbeDirect(m.Server.Home, t); err == nil {
			err = m.replays(ctx)
		}
		if err == nil {
			err = m.Relay.Move(t.Current, m.Server.Node, t.Epoch(), route)
		}
		if err == nil {
			m.Server.Log.Info("moved to a direct stream", "primary", t.Primary, "epoch", t.Epoch())
			return
		}
	}
	if err != nil {
		if reason = err.Error(); reason != m.failure && t.Named() {
			m.Server.Log.Info("the WAL stays on its way", "step", next, "reason", reason)
		}
		if errors.Is(err, decide.ErrNotItsTurn) { // that is no sign of a fault
			m.pause = 0
		}
		m.fail(reason)
	}
	m.reason.Set(reason)
}

func (m *Mover) observe(ctx context.Context, now role.Standing) decide.WayState {
	t := now.Target
	if t.Current != m.about {
		m.about, m.unproven, m.pause, m.failure, m.retryAt, m.slow = t.Current, t.Since, 0, "", time.Time{}, 0
	}
	if !t.Established {
		m.unproven = time.Now()
	}
	v := m.Vitals.Look()
	if v.Way != m.setting {
		m.setting, m.pause, m.retryAt, m.slow = v.Way, 0, time.Time{}, 0
	}
	if last := m.Relay.LastDirect(); last.At.After(m.ended) {
		if m.ended = last.At; last.Lasted >= pace.Memory { // its end is no failed move
			m.pause = 0
		}
		if w, err := wal.Open(m.Server.Data()); err == nil && last.Reached != 0 {
			m.slow, m.reached, m.fileSize, m.pause = m.slow+1, last.Reached, w.SegmentSize, max(m.pause, pace.PatienceShort)
		} else {
			m.slow = 0
		}
		m.fail(cmp.Or(last.Why, "the last direct stream has ended, and the replica will move again"))
	}
	if end := m.Store.WAL.Known(); end != m.known {
		m.known, m.grown = end, time.Now()
	}
	o := decide.WayState{Progress: m.Relay.Progress(), Impossible: stream.CanWatch(), Setting: v.Way,
		Counted: m.Store.Look().Rejoin == nil && m.Store.WAL.Mark().Timeline == t.Epoch(),
		Settled: time.Since(m.unproven) >= pace.PatienceShort, // that spares a failover the load
		Delayed: m.Delayed.Load(), KeepsUp: v.KeepsUp, Outdated: m.moved.Before(m.Renewed.Look())}
	o.Settled = o.Settled && v.WayRead // the operator may have chosen the relay
	if m.slow > 1 {                    // one may have met a busy moment
		o.Repeated, o.Managed = uint64(m.known)%m.fileSize, uint64(m.reached)%m.fileSize
		o.Idle = time.Since(m.grown) >= pace.PatienceShort
	}
	if !m.Peers.Trusted {
		o.Impossible = errors.New("direct streams need nodes that authenticate each other")
	}
	if time.Now().Before(m.retryAt) {
		o.Failure = m.failure
	}
	if decide.StandsStill(o.Progress) {
		rows, _ := m.Quick.Query(ctx, session.QuickPatience, receiverOnDisk) // without an answer, the relay is safer
		o.OnDisk = len(rows) > 0 && !process.Suspended(process.Number(rows[0][0]))
	}
	return o
}

// receiverOnDisk returns the WAL receiver while it waits for the disk, which no other stream would cure. A suspended
// receiver goes on showing its last wait.
const receiverOnDisk = `SELECT pid FROM pg_stat_get_activity(NULL)
	WHERE backend_type = 'walreceiver' AND wait_event_type = 'IO'`

// replays fails if the replay is paused. The next receiver would start only after the node had ended that pause.
func (m *Mover) replays(ctx context.Context) error {
	rows, _ := m.Quick.Query(ctx, session.QuickPatience, "SELECT 1 WHERE pg_is_wal_replay_paused()")
	if len(rows) > 0 {
		return errors.New("the replay is paused, and would have to continue for a move")
	}
	return nil
}

// fail puts off the next move.
func (m *Mover) fail(reason string) {
	m.pause = pace.RetrySlow.After(m.pause)
	m.failure, m.retryAt = reason, time.Now().Add(m.pause)
}

// RelayRoute returns the keywords and values with which libpq connects the WAL receiver to the relay.
func RelayRoute(home *process.Home) []string {
	return []string{"host", home.Path(process.RelayDir), "port", strconv.Itoa(process.RelayPort),
		"user", process.ReplicationRole, "application_name", stream.NodeName(home.Node),
		"passfile", home.Path(process.PassFile), "options", "-c wal_sender_timeout=" + stream.SenderTimeout(pace.Near)}
}

// DirectRoute returns the keywords and values for a direct stream. hosts and ports are lists.
//
// Channel binding makes SCRAM prove that the other end of TLS knows the cluster's password. So no authority has to
// sign the server's certificate, and one that the server's user trusts for other purposes does not count.
func DirectRoute(home *process.Home, hosts, ports, name string) []string {
	options := "-c wal_sender_timeout=" + stream.SenderTimeout(home.Distances.To())
	for pair := range slices.Chunk(home.Programs().NoTimeouts(), 2) {
		options += " -c " + pair[0] + "=" + pair[1]
	}
	return []string{"host", hosts, "port", ports, "user", process.ReplicationRole, "application_name", name,
		"passfile", home.Path(process.PassFile), "options", options, "sslmode", "require", "channel_binding", "require",
		"sslrootcert", filepath.Join(home.Path(process.RelayDir), "none"), "gssencmode", "disable",
		"target_session_attrs", "primary"}
}

// ProbeDirect connects to a primary as the WAL receiver would, so that a stream that works is given up only for one
// that will. It returns the route through the relay to that server.
func ProbeDirect(home *process.Home, t role.Target) (stream.Route, error) {
	ctx, cancel := context.WithTimeout(t.Current, 3*home.Distances.To(t.Primary).Answer())
	defer cancel()
	// The receiver gets a numeric address, because no signal interrupts its search for a name.
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", t.Address)
	if err != nil {
		return nil, fmt.Errorf("this node cannot reach the primary's server: %w", err)
	}
	host, port, err := net.SplitHostPort(conn.RemoteAddr().String())
	if err = errors.Join(err, conn.Close()); err != nil {
		return nil, err
	}
	way := session.Conninfo(append(DirectRoute(home, host, port, "aiondb-ha"), "replication", "true")...)
	out, err := home.Programs().Command(ctx, "psql", "-XAtqw", "-d", way, "-c", "IDENTIFY_SYSTEM").Output()
	if exit := (*exec.ExitError)(nil); ctx.Err() == nil && errors.As(err, &exit) {
		return nil, errors.New(explainRefusal(string(exit.Stderr), home.Path(process.PassFile)))
	} else if err != nil {
		return nil, fmt.Errorf("the primary's server does not answer at %s: %w", t.Address, cmp.Or(ctx.Err(), err))
	}
	if want := fmt.Sprintf("%s|%d|", wal.SystemOf(home.Data()), t.Epoch()); !strings.HasPrefix(string(out), want) {
		return nil, fmt.Errorf("%s leads to another server than the primary", t.Address)
	}
	return func(firstHost, firstPort, name string) []string {
		return DirectRoute(home, firstHost+","+host, firstPort+","+port, name)
	}, nil
}

// explainRefusal turns the complaint of psql into a cause and the next step. A server may complain in any language, and
// is then only quoted.
func explainRefusal(complaint, passwordFile string) string {
	has := func(text string) bool { return strings.Contains(complaint, text) }
	switch {
	case has("does not support SSL"):
		return "the primary's server has ssl = off: give all servers a certificate, and turn ssl on"
	case has("pg_hba.conf rejects"):
		return "a rule in pg_hba.conf of the primary rejects the role " + process.ReplicationRole +
			": remove it, or put one first that allows replication"
	case has("pg_hba.conf"), has("channel binding"):
		return "pg_hba.conf of the primary needs the rule `hostssl replication " + process.ReplicationRole +
			" all scram-sha-256`"
	case has("password authentication failed"):
		return "the primary's server refuses the password: if that lasts, upgrade all nodes, or give the role " +
			process.ReplicationRole + " the password after the last colon in " + passwordFile +
			". If it has expired, run: ALTER ROLE " + process.ReplicationRole + " VALID UNTIL 'infinity'"
	}
	line, _, _ := strings.Cut(strings.TrimPrefix(complaint, "psql: error: "), "\n")
	return line
}
