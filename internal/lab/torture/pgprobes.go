package torture

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// trialEvery is the pause between two questions to a node, and between two to its server.
	trialEvery = 100 * time.Millisecond
	// trial commits on a primary, and shows on a replica how much WAL has arrived. Like a login, it reads pg_authid.
	trial = "SELECT pg_is_in_recovery(), CASE WHEN pg_is_in_recovery() THEN pg_last_wal_receive_lsn() " +
		"ELSE pg_logical_emit_message(true, 'torture', '') END FROM pg_authid LIMIT 1"
)

var watchedProbes = []string{api.ProbePrimary, api.ProbeReplica, api.ProbeReady}

// nodeWatch has what the probes of a node said, and when a client found its server working.
type nodeWatch struct {
	answers   map[string][]answer
	committed []time.Duration
	received  []time.Duration // it answered as a replica, and had new WAL
	idle      []time.Duration // it answered as a replica while no primary committed
}

// probeWatch compares the probes of all nodes with their PostgreSQL servers.
type probeWatch struct {
	*injector
	lastCommit atomic.Int64 // on the clock of the load
	nodes      map[protocol.NodeID]*nodeWatch
}

// watchProbes watches until judge is called, which adds the result to the verdict.
func (r *run) watchProbes() (judge func()) {
	if !r.drawsForPostgres() {
		return func() {}
	}
	w := &probeWatch{injector: r.injector, nodes: map[protocol.NodeID]*nodeWatch{}}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for ; ctx.Err() == nil; hold(ctx, trialEvery) {
			for _, n := range r.cluster.DataNodes() {
				if w.nodes[n.ID] == nil {
					seen := &nodeWatch{answers: map[string][]answer{}}
					w.nodes[n.ID] = seen
					running.Go(func() { w.ask(ctx, n, seen) })
					running.Go(func() { w.try(ctx, n, seen) })
				}
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
		for _, id := range slices.Sorted(maps.Keys(w.nodes)) {
			r.judgeProbes(id, w.nodes[id])
		}
	}
}

func (w *probeWatch) ask(ctx context.Context, n localcluster.Node, seen *nodeWatch) {
	for ; ctx.Err() == nil && slices.Contains(w.members(), n.ID); hold(ctx, trialEvery) {
		for _, name := range watchedProbes {
			limited, cancel := context.WithTimeout(ctx, unbroken)
			asked := w.load.Now()
			if p, err := w.cluster.API(n.ID).Probe(limited, name); err == nil {
				seen.answers[name] = append(seen.answers[name], answer{asked, p.OK})
			}
			cancel()
		}
	}
}

// try uses the server of a node. It waits as long as a statement takes, because new sessions would pile up.
func (w *probeWatch) try(ctx context.Context, n localcluster.Node, seen *nodeWatch) {
	var conn *pgwire.Conn
	var had string
	for ; ctx.Err() == nil && slices.Contains(w.members(), n.ID); hold(ctx, trialEvery) {
		if conn == nil {
			var err error
			if conn, err = n.ConnectPostgres(ctx); err != nil {
				if pgwire.Code(err) == localcluster.LockedOut {
					hold(ctx, localcluster.LockedOutFor-trialEvery)
				}
				continue
			}
		}
		rows, err := conn.Query(ctx, trial)
		switch now := w.load.Now(); {
		case err != nil:
			_ = conn.Close()
			conn = nil
			continue
		case rows[0][0] == "f":
			seen.committed = append(seen.committed, now)
			w.lastCommit.Store(int64(now))
		case rows[0][1] != had:
			seen.received = append(seen.received, now)
		case now-time.Duration(w.lastCommit.Load()) > unbroken:
			seen.idle = append(seen.idle, now)
		}
		had = rows[0][1]
	}
	if conn != nil {
		_ = conn.Close()
	}
}

func (r *run) judgeProbes(id protocol.NodeID, seen *nodeWatch) {
	merge := func(times ...[]time.Duration) []time.Duration {
		return slices.Sorted(slices.Values(slices.Concat(times...)))
	}
	evidence := map[string][2][]time.Duration{
		api.ProbePrimary: {seen.committed, seen.committed},
		api.ProbeReplica: {merge(seen.received, seen.idle), seen.received},
		api.ProbeReady:   {merge(seen.committed, seen.received, seen.idle), merge(seen.committed, seen.received)},
	}
	claims := map[bool]string{true: "succeeded while its server did not work", false: "failed while its server worked"}
	for _, name := range watchedProbes {
		r.verdict.CheckedProbes += len(seen.answers[name])
		for _, w := range wrongAnswers(seen.answers[name], evidence[name][0], evidence[name][1]) {
			r.verdict.LongestWrongProbeMS = max(r.verdict.LongestWrongProbeMS, localcluster.Milliseconds(w.Length()))
			if w.Length() > cmp.Or(r.cfg.MaxWrongProbe, r.scaled(MaxWrongProbe)+r.slowedBy(w.Interval)) {
				r.violation("/%s of node %d %s, for %v from %v on", name, id, claims[w.ok], w.Length().Round(grain),
					(w.From - r.from).Round(trialEvery))
			}
		}
	}
}
