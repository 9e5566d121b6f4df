package torture

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
)

const (
	// crowdRole is the role of clients without reserved connections.
	crowdRole      = "crowd"
	workloadSchema = "DROP ROLE IF EXISTS " + crowdRole + "; DROP TABLE IF EXISTS side, bulk, queried, scratch; " +
		"CREATE ROLE " + crowdRole + " LOGIN; CREATE TABLE side (n int); CREATE TABLE bulk (t text); " +
		"CREATE TABLE queried (n int); CREATE UNLOGGED TABLE scratch (n int)"
	// workloadTimeout limits how long a fault waits for its workload.
	workloadTimeout = 3 * time.Second
	// obstructFor limits a workload that keeps servers from becoming ready. Some faults wait for them.
	obstructFor = 3 * time.Second
	// lockFor is how long a lock keeps all new sessions waiting.
	lockFor = time.Second
	// repeatPause is the time between two rounds of a workload.
	repeatPause = 100 * time.Millisecond

	twoPhase, replayConflict = "two-phase", "replay-conflict"

	tooManyConnections, undefinedObject = "53300", "42704" // SQLSTATEs
)

// pgWorkloads are what other clients of PostgreSQL do during a fault. Each returns once it is under way.
var pgWorkloads = []struct {
	name  string
	start func(*workload) error
}{
	{"subtransactions", func(w *workload) error {
		return w.keep(w.primary, obstructFor, "BEGIN;"+strings.Repeat("SAVEPOINT s; INSERT INTO side VALUES (0);", 100)+
			"CHECKPOINT")
	}},
	{"catalog-lock", func(w *workload) error { return w.keep(w.primary, lockFor, "BEGIN; LOCK pg_authid") }},
	{"full-connections", (*workload).fillConnections},
	{replayConflict, (*workload).holdUpReplay},
	{twoPhase, func(w *workload) error {
		return execute(w.setup, w.primary, "BEGIN; INSERT INTO side VALUES (1); PREPARE TRANSACTION 'torture'")
	}},
	{"no-wal", func(w *workload) error {
		return w.repeat("NOTIFY news", "CREATE TEMP TABLE own (n int)", "INSERT INTO own VALUES (1)",
			"INSERT INTO scratch VALUES (1)")
	}},
	{"ddl", func(w *workload) error {
		return w.repeat("DROP TABLE IF EXISTS made; CREATE TABLE made (n serial PRIMARY KEY)", "VACUUM side")
	}},
	{"bulk", func(w *workload) error {
		return execute(w.setup, w.primary, "TRUNCATE bulk; INSERT INTO bulk SELECT repeat('x', 1000) "+
			"FROM generate_series(1, 5000)", "SELECT pg_switch_wal()")
	}},
	{"dump-of-roles", func(w *workload) error {
		return execute(w.setup, w.primary, fmt.Sprintf("ALTER ROLE aiondb_ha %s PASSWORD 'from a dump'; "+
			"ALTER ROLE postgres SET statement_timeout = 1", []string{"LOGIN", "NOLOGIN"}[w.step%2]))
	}},
	{"slot", func(w *workload) error {
		const create = "SELECT pg_create_%s_replication_slot('theirs', %s) WHERE NOT EXISTS " +
			"(SELECT FROM pg_replication_slots WHERE slot_name = 'theirs')"
		var err error
		for _, kind := range [][]any{{"logical", "'pgoutput', failover => true"}, {"logical", "'pgoutput'"},
			{"physical", "true"}} { // the first that the version and the settings allow
			if err = execute(w.setup, w.primary, fmt.Sprintf(create, kind...)); err == nil {
				break
			}
		}
		return err
	}},
}

// workload is one of pgWorkloads during one step.
type workload struct {
	step    int
	primary localcluster.Node
	nodes   []localcluster.Node
	life    context.Context // ends with the fault
	setup   context.Context
	running sync.WaitGroup
}

// startWorkload starts the workload of a step, and returns its name. It counts only if it has got under way.
func (r *run) startWorkload(ctx context.Context, s Step) (name string, stop func()) {
	if !r.drawsForPostgres() {
		return "", func() {}
	}
	life, end := context.WithCancel(ctx)
	setup, cancel := context.WithTimeout(life, r.scaled(workloadTimeout))
	defer cancel()
	w := &workload{step: s.N, nodes: r.cluster.DataNodes(), life: life, setup: setup}
	stop = func() { end(); w.running.Wait() }
	drawn := pgWorkloads[drawing(r.cfg.Seed, "workload", s.N).IntN(len(pgWorkloads))]
	primary, err := r.primary(setup)
	if err == nil {
		w.primary = r.cluster.Node(primary.NodeID)
		r.commitPrepared(w)
		err = drawn.start(w)
	}
	if err != nil {
		if ctx.Err() == nil {
			r.note("the workload %s is incomplete: %v", drawn.name, err)
		}
		return "", stop
	}
	r.verdict.Workloads[drawn.name]++
	r.prepared = drawn.name == twoPhase
	return drawn.name, stop
}

// execute runs statements in one new session.
func execute(ctx context.Context, n localcluster.Node, statements ...string) error {
	conn, err := n.ConnectPostgres(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	for _, statement := range statements {
		if _, err := conn.Query(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

// closeAfter closes a session after a time, or at the end of the fault.
func (w *workload) closeAfter(conn *pgwire.Conn, limit time.Duration) {
	w.running.Go(func() {
		hold(w.life, limit)
		_ = conn.Close()
	})
}

// keep runs statements in a session that stays open.
func (w *workload) keep(n localcluster.Node, limit time.Duration, statements string) error {
	conn, err := n.ConnectPostgres(w.setup)
	if err != nil {
		return err
	}
	defer w.closeAfter(conn, limit)
	_, err = conn.Query(w.setup, statements)
	return err
}

// repeat runs statements again and again. Only the first round, before the fault, has to succeed.
func (w *workload) repeat(statements ...string) error {
	err := execute(w.setup, w.primary, statements...)
	w.running.Go(func() {
		for ; w.life.Err() == nil; hold(w.life, repeatPause) {
			_ = execute(w.life, w.primary, statements...)
		}
	})
	return err
}

func (w *workload) fillConnections() (failed error) {
	for _, n := range w.nodes {
		for {
			conn, err := pgwire.Connect(w.setup, n.PostgresDir(), n.PostgresPort(), crowdRole, "postgres",
				"idle_session_timeout", "0")
			if err != nil {
				if pgwire.Code(err) != tooManyConnections {
					failed = err
				}
				break
			}
			w.closeAfter(conn, wholeTimeout)
		}
	}
	return failed
}

// holdUpReplay makes the replay on all replicas wait for a query.
func (w *workload) holdUpReplay() (err error) {
	for _, n := range w.nodes {
		if n.ID != w.primary.ID {
			err = errors.Join(err, w.keep(n, wholeTimeout, "BEGIN; SELECT * FROM queried"))
		}
	}
	return errors.Join(err, execute(w.setup, w.primary, "TRUNCATE queried"))
}

// commitPrepared commits the transaction that an earlier step has prepared, on whichever server is primary now.
func (r *run) commitPrepared(w *workload) {
	err := execute(w.setup, w.primary, "COMMIT PREPARED 'torture'")
	if r.prepared && pgwire.Code(err) == undefinedObject {
		r.violation("node %d has lost the transaction that was prepared before step %d", w.primary.ID, w.step-1)
	}
	r.prepared = false // after another error, the outcome is unknown
}
