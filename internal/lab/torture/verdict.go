package torture

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Verdict is the result of a run: the object that `torture --json` prints.
type Verdict struct {
	localcluster.Verdict

	Faults                  map[Fault]int     `json:"faults"`         // how often each was done
	Times                   map[string]Spread `json:"failover_times"` // by fault
	Seed                    uint64            `json:"seed"`
	Linearizable            bool              `json:"linearizable"`
	LinearizableUnproven    int               `json:"linearizable_unproven_keys"` // the check did not end in time
	StaleReads              int               `json:"stale_reads"`
	SharedOps               int               `json:"shared_ops"`  // requests checked for linearizability
	SharedKeys              int               `json:"shared_keys"` // keys that they used
	LongestWithoutPrimaryMS float64           `json:"longest_without_primary_ms"`
	LongestWithoutAtMS      float64           `json:"longest_without_primary_at_ms"`
	MaxGapMS                float64           `json:"max_gap_ms"`          // the bound for that time
	ConnectedMS             float64           `json:"quorum_connected_ms"` // of the time in which faults were injected
	// of a rewind, while every connected quorum had a node that needed one; no part of the time without a primary
	LongestWithoutDataMS float64 `json:"longest_without_data_ms"`
	// from the moment when a primary was cut off from all other nodes until its last acknowledgement
	LastAckAfterCutMS float64 `json:"last_ack_after_cut_ms"`
	// from the end of a fault until all nodes had recovered
	SlowestRecoveryMS   float64  `json:"slowest_recovery_ms"`
	Probes              int      `json:"probes"`                 // of /primary, while strangers misused the ports
	LateProbes          int      `json:"late_probes"`            // that took more than 100 ms
	StormLogins         int      `json:"storm_logins,omitempty"` // attempts, while servers recovered
	UnprovokedFailovers int      `json:"unprovoked_failovers"`
	Interrupted         bool     `json:"interrupted"`
	Network             string   `json:"network"`
	Disk                string   `json:"disk"`
	LeftOut             []string `json:"left_out,omitempty"` // faults that this machine does not allow
	Script              []string `json:"script"`
	Violations          []string `json:"violations,omitempty"`
	Report              string   `json:"report,omitempty"`

	// With PostgreSQL:
	Settings              []string       `json:"settings,omitempty"`  // each draw
	Workloads             map[string]int `json:"workloads,omitempty"` // how often each ran
	FaultsOnDirectStreams int            `json:"faults_on_direct_streams,omitempty"`
	DamagedRelays         int            `json:"damaged_relays,omitempty"`
	FaultsInMoves         int            `json:"faults_in_moves,omitempty"` // between the relay and direct streams
	CheckedProbes         int            `json:"checked_probes,omitempty"`
	LongestWrongProbeMS   float64        `json:"longest_wrong_probe_ms,omitempty"`
}

// Spread summarises how long the failovers of one fault took.
type Spread struct {
	Count    int     `json:"count"`
	MedianMS float64 `json:"median_ms"`
	P95MS    float64 `json:"p95_ms"`
	MaxMS    float64 `json:"max_ms"`
}

// spreads summarises failovers by fault. The median of an even number is the mean of the
// two in the middle. The 95th percentile is the shortest time that at least 95% do not
// exceed.
func spreads(failovers []localcluster.Failover) map[string]Spread {
	took := map[string][]float64{}
	for _, f := range failovers {
		took[f.Fault] = append(took[f.Fault], f.FailoverMS)
	}
	out := map[string]Spread{}
	for fault, all := range took {
		slices.Sort(all)
		n := len(all)
		out[fault] = Spread{Count: n, MedianMS: (all[(n-1)/2] + all[n/2]) / 2, P95MS: all[(n*95+99)/100-1], MaxMS: all[n-1]}
	}
	return out
}

// record is the data of a run for the judge and the report.
type record struct {
	machines    [][]protocol.NodeID // the nodes of each, in their order
	history     localcluster.History
	disruptions []Disruption
	results     []StepResult
	from, until time.Duration // when faults were injected
}

func (r *run) record() record {
	h := localcluster.History{
		Ops: append(r.load.Ops(), r.final.reads...), Data: r.final.data, KV: r.final.kv,
		Faults: faultsOf(r.results), Usable: usable(r.disruptions, r.voters, r.from, r.until),
		MaxGap: r.cfg.MaxGap,
	}
	h.WithoutData = withoutData(r.disruptions, rewindsOf(r.cluster, time.Now().Add(-r.load.Now())), r.voters)
	return record{machines: r.cluster.Machines(), history: h, disruptions: r.disruptions, results: r.results, from: r.from,
		until: r.until}
}

// faultsOf returns the steps that can explain a failover.
func faultsOf(results []StepResult) []localcluster.Fault {
	var faults []localcluster.Fault
	for _, s := range results {
		if s.Step.Fault != FaultCalm {
			faults = append(faults, localcluster.Fault{
				Name: string(s.Step.Fault), Step: s.Step.N, Interval: localcluster.Interval{From: s.From, To: s.Whole},
			})
		}
	}
	return faults
}

// judge fills in the verdict, and writes the records and the report if requested. It
// returns every violation as an error.
func (r *run) judge() error {
	defer r.Waiting(func() string { return "judging" })()
	rec := r.record()
	f := localcluster.Judge(rec.history, checkLimit)
	v := &r.verdict
	v.Sum(f)
	v.UnknownWrites = r.load.Unknown()
	v.StaleReads, v.Linearizable = len(f.Stale), f.Linearity.OK() && f.Linearity.Ops > 0
	v.LinearizableUnproven, v.SharedOps, v.SharedKeys = len(f.Linearity.Unproven), f.Linearity.Ops, f.Linearity.Keys
	v.LongestWithoutPrimaryMS = localcluster.Milliseconds(f.Outage)
	v.LongestWithoutDataMS = localcluster.Milliseconds(f.WithoutData)
	v.LongestWithoutAtMS = localcluster.Milliseconds(f.LongestGap.From)
	for _, u := range rec.history.Usable {
		v.ConnectedMS += localcluster.Milliseconds(u.Length())
	}
	for _, s := range r.results {
		if s.Whole > 0 {
			v.SlowestRecoveryMS = max(v.SlowestRecoveryMS, localcluster.Milliseconds(s.Whole-s.To))
		}
	}
	v.LastAckAfterCutMS = localcluster.Milliseconds(lastAckAfterCut(rec))
	v.Probes, v.LateProbes, v.StormLogins = r.probes, r.lateProbes, r.logins
	v.Times = spreads(f.Failovers)
	v.UnprovokedFailovers = v.Times[localcluster.NoFault].Count
	v.Violations = append(f.Violations(), r.violations...)
	if v.UnprovokedFailovers > 0 && v.Faults[FaultCalm] > 0 {
		v.Violations = append(v.Violations, fmt.Sprintf("the primary changed %d times without a fault",
			v.UnprovokedFailovers))
	}
	var errs []error
	for _, text := range v.Violations {
		errs = append(errs, errors.New(text))
	}
	return errors.Join(append(errs, r.publish(rec, f, len(errs) > 0))...)
}

// lastAckAfterCut returns the longest time for which a node acknowledged writes after it had been cut off
// from all others.
func lastAckAfterCut(rec record) (longest time.Duration) {
	for _, s := range rec.results {
		if s.Step.Fault != FaultIsolate {
			continue
		}
		from, to := time.Duration(0), s.To
		for _, d := range rec.disruptions {
			if d.Step == s.Step.N && d.Kind == Cut && d.Peer != protocol.NoNode {
				from, to = max(from, d.From), min(to, d.To)
			}
		}
		for _, o := range rec.history.Ops {
			if o.Kind == localcluster.OpPut && o.Outcome == localcluster.OK && o.Node == s.Node && o.End > from && o.End < to {
				longest = max(longest, o.End-from)
			}
		}
	}
	return longest
}

// finalState is the data of the cluster at the end.
type finalState struct {
	data, kv map[string]string // nil: they could not be read
	reads    []localcluster.Op // of the shared keys
}

// readBack reads the data of the cluster at the end.
func (r *run) readBack() error {
	defer r.Waiting(func() string { return "reading all data back" })()
	ctx, cancel := context.WithTimeout(context.Background(), readBackTimeout)
	defer cancel()
	start := r.load.Now()
	var data map[string]string
	var primary localcluster.Status
	if err := again(ctx, func() (err error) { // a server that restarts ends the connection
		data, primary, err = r.cluster.DumpPrimary(ctx, max(r.load.Epoch(), 1)-1)
		return err
	}); err != nil {
		return fmt.Errorf("read back: %w", err)
	}
	r.final.data = data
	dumped := localcluster.Op{Kind: localcluster.OpGet, Node: primary.NodeID, Outcome: localcluster.OK, Start: start,
		End: r.load.Now()}
	if err := r.compareReplicas(ctx); err != nil {
		return err
	}
	client := r.cluster.API(primary.NodeID)
	keys := r.load.Keys()
	for _, key := range keys.Data {
		dumped.Key, dumped.Seen = key, data[key]
		r.final.reads = append(r.final.reads, dumped)
	}
	for _, key := range keys.KV {
		o := localcluster.Op{Kind: localcluster.OpGet, Key: key, Node: primary.NodeID, Outcome: localcluster.OK,
			Start: r.load.Now()}
		err := again(ctx, func() error {
			value, err := client.Get(ctx, key)
			var answer *api.Error
			if errors.As(err, &answer) && answer.Code == api.CodeNotFound {
				err = nil
			}
			o.End, o.Seen, o.Rev = r.load.Now(), string(value.Value), value.Revision
			return err
		})
		if err != nil {
			return fmt.Errorf("read back key %s of /v1/kv: %w", key, err)
		}
		r.final.reads = append(r.final.reads, o)
	}
	r.final.kv = map[string]string{}
	for _, prefix := range keys.KVPrefixes {
		err := again(ctx, func() error {
			list, err := client.List(ctx, prefix, api.Limit(api.MaxListLimit))
			for _, e := range list.Entries {
				r.final.kv[string(e.Key)] = string(e.Value)
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("read back the keys %s* of /v1/kv: %w", prefix, err)
		}
	}
	return nil
}

const (
	// readTries limits how often a read is tried again: the primary may be changing.
	readTries = 50
	readPause = 100 * time.Millisecond
)

// again calls read until it succeeds, but at most readTries times.
func again(ctx context.Context, read func() error) (err error) {
	tick := time.NewTicker(readPause)
	defer tick.Stop()
	for range readTries {
		if err = read(); err == nil {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return err
		}
	}
	return err
}

// errDiffers means that the data of a replica differs from that of the primary.
var errDiffers = errors.New("the data differs from that of the primary")

// compareReplicas waits until every node has the same data as the primary. After the next
// failover, a difference would mean lost writes.
func (r *run) compareReplicas(ctx context.Context) error {
	for _, n := range r.cluster.DataNodes() {
		var data, theirs map[string]string
		var primary localcluster.Status
		err := again(ctx, func() (err error) {
			// Read both again each time, because the last writes may still be in progress, and the
			// primary can change on a busy machine.
			if data, primary, err = r.cluster.DumpPrimary(ctx, max(r.load.Epoch(), 1)-1); err != nil {
				return err
			}
			if theirs, err = r.dumpReplica(ctx, n.ID, primary.NodeID); err == nil && !maps.Equal(theirs, data) {
				err = errDiffers
			}
			return err
		})
		if err != nil && !errors.Is(err, errDiffers) {
			return fmt.Errorf("read back: %w", err)
		}
		if key, want, got := difference(data, theirs); key != "" {
			r.violation("replica %d has %q under %s, the primary %d has %q (%d keys and %d)",
				n.ID, got, key, primary.NodeID, want, len(theirs), len(data))
		}
	}
	return nil
}

// difference returns the first key, in their order, with different values in two maps;
// "" if there is none.
func difference(a, b map[string]string) (key, inA, inB string) {
	for _, keys := range []map[string]string{a, b} {
		for k := range keys {
			va, oka := a[k]
			vb, okb := b[k]
			if (oka != okb || va != vb) && (key == "" || k < key) {
				key, inA, inB = k, va, vb
			}
		}
	}
	return key, inA, inB
}

// publish writes records and report.
func (r *run) publish(rec record, f localcluster.Finding, failed bool) error {
	keep := r.cfg.Keep != "" || failed
	var errs []error
	if keep {
		errs = append(errs,
			writeLines(filepath.Join(r.dir.path, "disruptions.jsonl"), rec.disruptions),
			writeLines(filepath.Join(r.dir.path, "steps.jsonl"), rec.results))
	}
	path := r.cfg.Report
	if path == "" && keep {
		path = filepath.Join(r.dir.path, "report.html")
	}
	if path != "" {
		r.verdict.OK = !failed
		if err := os.WriteFile(path, report(r.verdict, rec, f), 0o600); err != nil {
			errs = append(errs, fmt.Errorf("write the report: %w", err))
		} else {
			r.verdict.Report = path
		}
	}
	return errors.Join(errs...)
}

// writeLines writes one JSON line for each item.
func writeLines[T any](path string, items []T) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	w := bufio.NewWriter(f)
	enc := json.NewEncoder(w)
	for _, item := range items {
		if err := enc.Encode(item); err != nil {
			return errors.Join(err, f.Close())
		}
	}
	return errors.Join(w.Flush(), f.Close())
}

// dumpReplica returns the data of a node. A node that answers no queries as a replica becomes primary for that.
func (r *run) dumpReplica(ctx context.Context, id, primary protocol.NodeID) (map[string]string, error) {
	if r.engine.Cold && id != primary {
		if err := r.cluster.Switchover(ctx, primary, id); err != nil {
			return nil, err
		}
	}
	return r.cluster.DumpStale(ctx, id)
}
