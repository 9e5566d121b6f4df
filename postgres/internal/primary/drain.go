package primary

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"slices"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/health"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// LastGrace is the time that open transactions get after the server has begun to refuse new sessions, even if an
	// older transaction has used up the drain.
	LastGrace = 200 * time.Millisecond
	// answerLimit is how long commits may take after that. The shutdown ends the remaining sessions wherever they are.
	// It is a floor for decide.Flow.
	answerLimit = 2 * pace.PatienceBrief
)

// askBackends lists the sessions of clients and the WAL senders. The view pg_stat_activity would wait for a lock on
// pg_authid. The sessions of nodes are left out.
const askBackends = `SELECT pid, backend_type = 'walsender', application_name, state, xact_start,
	backend_xid IS NOT NULL, wait_event_type, wait_event, query FROM pg_stat_get_activity(NULL)
	WHERE backend_type = 'walsender' OR backend_type = 'client backend' AND application_name <> 'aiondb-ha'`

// endsTransaction matches a statement that commits by itself. In the extended protocol, its answer is complete only
// after one more message, and a backend that was told to end does not read that message.
var endsTransaction = regexp.MustCompile(`(?is)^(\s|/\*.*?\*/|--[^\n]*\n)*(commit|end|prepare\s+transaction)\b`)

// backend is a process of the server that has a connection.
type backend struct {
	pid            int
	sender         bool
	name, state    string
	began          string // of its transaction; "": it has none
	wrote          bool   // its transaction has an ID
	waitType, wait string
	query          string
}

// verdict is what a client learns if its session is ended now.
type verdict int

const (
	inDoubt     verdict = iota // it may get an error for a commit that takes effect
	certain                    // it gets the answer to its last commit, and an error for all that is rolled back
	afterQuorum                // certain once the quorum has confirmed the commit
)

// judge returns the verdict for a backend that is suspended.
func (b backend) judge() verdict {
	switch {
	case b.wait == "ClientRead" && b.state != "active", b.state == "idle", b.state == "idle in transaction":
		return certain
	case endsTransaction.MatchString(b.query):
		return inDoubt
	case b.wait == "SyncRep":
		return afterQuorum
	case !b.wrote, b.waitType == "Lock", b.waitType == "Client", b.wait == "PgSleep":
		return certain
	}
	return inDoubt
}

// drainer watches and ends the sessions of clients.
type drainer struct{ quick *session.Session }

// backends returns the sessions of clients, and the WAL senders.
func (d drainer) backends(ctx context.Context, patience time.Duration) (clients, senders []backend, _ error) {
	rows, err := d.quick.Query(ctx, patience, askBackends)
	for _, r := range rows {
		b := backend{pid: process.Number(r[0]), sender: r[1] == "t", name: r[2], state: r[3], began: r[4], wrote: r[5] == "t",
			waitType: r[6], wait: r[7], query: r[8]}
		switch {
		case b.pid <= 0: // a signal to it would reach other processes
		case b.sender:
			senders = append(senders, b)
		default:
			clients = append(clients, b)
		}
	}
	return clients, senders, err
}

// transactions has the start of the open transaction of each backend that has one.
type transactions map[int]string

func openTransactions(clients []backend) transactions {
	open := transactions{}
	for _, b := range clients {
		if b.began != "" {
			open[b.pid] = b.began
		}
	}
	return open
}

// has reports whether a backend is still in the same transaction.
func (t transactions) has(b backend) bool { return b.began != "" && t[b.pid] == b.began }

// askActivity has a row for each session of a client and each base backup: whether it is busy, and for how many
// milliseconds it has been so or idle. A backup by pg_backup_start ends with its session, which is idle meanwhile.
// Without track_activities a session has no times, and only the lock on its virtual ID shows a transaction.
const askActivity = `SELECT xact_start IS NOT NULL OR backend_type = 'walsender'
		OR ` + health.BackupSession + `
		OR state = 'disabled' AND pid IN (SELECT pid FROM pg_lock_status() WHERE locktype = 'virtualxid'),
	(1000 * extract(epoch FROM clock_timestamp() - coalesce(xact_start, state_change, backend_start)))::bigint
	FROM pg_stat_get_activity(NULL) WHERE backend_type = 'client backend' AND application_name <> 'aiondb-ha'
		OR pid IN (SELECT pid FROM pg_stat_get_wal_senders() WHERE state = 'backup')`

// Activity counts the sessions that are busy, or have been within some time.
func (h *Handover) Activity(ctx context.Context, within time.Duration) (a ops.Activity, _ error) {
	rows, err := h.Quick.Query(ctx, session.Forever, askActivity)
	for _, r := range rows {
		a.Add(r[0] == "t", time.Duration(process.Number(r[1]))*time.Millisecond, within)
	}
	return a, err
}

// Drain waits for the open transactions. PostgreSQL cannot hold back new transactions, so clients go on meanwhile.
// StopWrites gives their new transactions the rest of the time.
func (h *Handover) Drain(ctx context.Context) {
	ends, _ := ctx.Deadline()
	h.Role.Update(func(cur *role.Standing) { cur.Planned.DrainEnds = ends })
	clients, _, err := drainer{h.Quick}.backends(ctx, session.Forever)
	open := openTransactions(clients)
	for wait := stepPoll; err == nil && slices.ContainsFunc(clients, open.has); wait = min(2*wait, pace.PollBusy) {
		if err = role.Sleep(ctx, wait); err == nil {
			clients, _, err = drainer{h.Quick}.backends(ctx, session.Forever)
		}
	}
}

// endSessions makes the server refuse new sessions, and ends each present one at a moment that leaves its client in no
// doubt. A shutdown would end them wherever they are, and a busy session is mostly in a commit that waits for its
// quorum. Transactions that are open may end until drainEnds. endSessions returns the WAL senders.
func (d drainer) endSessions(ctx context.Context, q protocol.WriteQuorum, drainEnds time.Time) (senders []backend) {
	// The first query also connects the session, which the server would refuse later.
	if _, _, err := d.backends(ctx, answerLimit); err != nil {
		d.quick.Server.Log.Warn("cannot see the sessions, so a commit may lose its answer", "error", err)
		return nil
	}
	grace := time.Now().Add(max(time.Until(drainEnds), LastGrace))
	commitLimit := decide.Flow(answerLimit, d.quick.Server.Distances.To())
	limit := grace.Add(commitLimit)
	refusing, cancel := context.WithTimeout(ctx, LastGrace) // the postmaster may hang
	d.quick.Server.RefuseSessions(refusing)
	cancel()
	var spared transactions
	for ended := map[int]bool{}; ; {
		clients, all, err := d.backends(ctx, answerLimit)
		if err != nil {
			d.quick.Server.Log.Warn("cannot see the sessions, so a commit may lose its answer", "error", err)
			return senders
		}
		clients, senders = slices.DeleteFunc(clients, func(b backend) bool { return ended[b.pid] }), all
		if spared == nil {
			spared = openTransactions(clients)
		}
		due := clients
		if time.Now().Before(grace) && slices.ContainsFunc(clients, spared.has) {
			due, limit = slices.DeleteFunc(slices.Clone(clients), spared.has), time.Now().Add(commitLimit)
		} else if time.Until(limit) > commitLimit {
			limit = time.Now().Add(commitLimit)
		}
		if d.hopeless(q, clients, senders) {
			due, limit = clients, time.Now()
		}
		for _, pid := range d.endCertain(ctx, q, due, limit) {
			ended[pid] = true
		}
		left := len(slices.DeleteFunc(clients, func(b backend) bool { return ended[b.pid] }))
		if left == 0 {
			return senders
		}
		if time.Now().After(limit) || role.Sleep(ctx, stepPoll) != nil {
			d.quick.Server.Log.Warn("sessions are still writing, and a commit of theirs may lose its answer", "sessions", left)
			return senders
		}
	}
}

// hopeless reports whether a commit waits for more nodes than are connected. A server that refuses new sessions also
// refuses replicas, so a wait for that commit would only prolong the outage.
func (d drainer) hopeless(q protocol.WriteQuorum, clients, senders []backend) bool {
	s := d.quick.Server
	connected := map[protocol.NodeID]bool{s.Node: true}
	for _, b := range senders {
		connected[s.Names().Node(q, b.name)] = true
	}
	delete(connected, protocol.NoNode)
	return len(connected) < q.Copies && slices.ContainsFunc(clients, func(b backend) bool { return b.wait == "SyncRep" })
}

// endCertain ends those of the sessions whose verdict is certain, and returns their process IDs. It suspends them for
// the look, because a session can pass from idle to a commit before a signal arrives.
func (d drainer) endCertain(ctx context.Context, q protocol.WriteQuorum, due []backend, limit time.Time) []int {
	if len(due) == 0 {
		return nil
	}
	var suspended, ended, waiting []int
	for _, b := range due {
		suspended = append(suspended, b.pid)
	}
	slices.Sort(suspended)
	process.SignalAll(suspended, syscall.SIGSTOP)
	// A suspended session may hold a lock that the query needs. After an error, the next round looks again.
	const lockTimeout = 25 * time.Millisecond
	clients, _, _ := d.backends(ctx, lockTimeout)
	for _, b := range clients {
		at, is := slices.BinarySearch(suspended, b.pid)
		switch v := b.judge(); {
		case is && v == certain:
			ended = append(ended, b.pid)
		case is && v == afterQuorum:
			waiting, suspended = append(waiting, b.pid), slices.Delete(suspended, at, at+1)
		}
	}
	process.SignalAll(ended, syscall.SIGTERM)
	process.SignalAll(suspended, syscall.SIGCONT)
	defer process.SignalAll(waiting, syscall.SIGCONT)
	// A WAL sender marks a suspended commit as confirmed too. Its backend sees that mark before the signal, and answers.
	if len(waiting) > 0 && d.awaitQuorum(ctx, q, session.Senders.Flushed, limit) == nil {
		_ = d.awaitQuorum(ctx, q, session.Senders.Replayed, time.Now().Add(pace.Tick)) // a replica may be late on purpose
		process.SignalAll(waiting, syscall.SIGTERM)
		ended = append(ended, waiting...)
	}
	return ended
}

// awaitQuorum waits until a quorum has reached the end of the WAL that is flushed now.
func (d drainer) awaitQuorum(ctx context.Context, q protocol.WriteQuorum,
	reached func(session.Senders, protocol.NodeID) protocol.LSN, limit time.Time) error {
	ctx, cancel := context.WithDeadline(ctx, limit)
	defer cancel()
	for wanted := protocol.LSN(0); ctx.Err() == nil; _ = role.Sleep(ctx, stepPoll) {
		all, err := d.quick.Senders(ctx, q)
		if errors.Is(err, context.DeadlineExceeded) {
			continue
		} else if err != nil {
			return err
		}
		wanted = cmp.Or(wanted, all.Own())
		if q.Durable(func(id protocol.NodeID) protocol.LSN { return reached(all, id) }) >= wanted {
			return nil
		}
	}
	return ctx.Err()
}
