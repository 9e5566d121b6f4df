package e2e

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/lab/network"
	"github.com/aiondb/aiondb-ha/internal/lab/network/networktest"
	"github.com/aiondb/aiondb-ha/internal/lab/torture"
	"github.com/aiondb/aiondb-ha/protocol"
)

// distanceEnv enables the long tests at distance. It is the percentage of their times and repetitions to run.
const distanceEnv = "AIONDB_E2E_DISTANCE"

const (
	// settleFor is how long a cluster may take to adapt to its links, and steadyFor how long it is watched then.
	settleFor, steadyFor = time.Minute, 5 * time.Minute
	// After a kill, writes resume within the cluster's timeout, resumeRoundTrips and resumeSlack.
	resumeRoundTrips, resumeSlack = 20, time.Second
	// resumeWhenBusy replaces that bound beside busy processes.
	resumeWhenBusy = 10 * time.Second
	// commitPatience is the time after which a commit has failed. Behind a bulk load, it waits for all of that WAL.
	commitPatience, commitPatienceInBulk = 10 * time.Second, time.Minute
	// bulkLoad writes 30 MB.
	bulkLoad = "CREATE TABLE IF NOT EXISTS bulk (t text); TRUNCATE bulk; " +
		"INSERT INTO bulk SELECT repeat('x', 1000) FROM generate_series(1, 30000)"
)

// distantNodes is a cluster of SQL servers under load, in a layout. Nobody has set its timeouts.
type distantNodes struct {
	*postgresNodes
	net     *network.Network
	layout  layout.Layout
	percent int
}

// atDistance runs test with such a cluster, and then looks for lost writes.
func atDistance(t *testing.T, l layout.Layout, engine engines.Engine, test func(*distantNodes)) {
	t.Helper()
	percent := distancePercent(t)
	if err := engine.Installed(); err != nil {
		t.Skip(err)
	}
	networktest.Run(t, localcluster.DefaultNodes, func(net *network.Network) {
		n := &distantNodes{postgresNodes: &postgresNodes{t: t}, net: net, percent: percent}
		n.place(l)
		defer func() { t.Logf("the lab delivered packets up to %v late", net.Lateness()) }()
		home := postgresHome(t)
		stopBusy, err := torture.StartBusy(torture.BusyIn(l), home)
		n.must(err)
		defer stopBusy()
		n.Cluster = newClusterWith(t, localcluster.Config{Engine: engine, Dir: filepath.Join(home, "c"), Layout: l,
			Host: net.Host, Around: net.Around, OwnSessions: true})
		n.must(n.StartAll())
		n.whole()
		cfg := localcluster.LoadConfig{Pace: 20 * time.Millisecond, Timeout: commitPatience}
		if hasBulkLoad(l) {
			cfg.Timeout = commitPatienceInBulk
		}
		if engine.Name == engines.AionDB.Name { // its start takes time in proportion to its rows
			cfg.Pace = 125 * time.Millisecond
		}
		n.load, err = n.NewLoad(cfg)
		n.must(err)
		defer n.load.Close()
		test(n)
		n.must(n.load.Close())
		data, _, err := n.DumpPrimary(within(t, postgresPatience), max(n.load.Epoch(), 1)-1)
		n.must(err)
		for _, wrong := range localcluster.Judge(localcluster.History{Ops: n.load.Ops(), Data: data}, 0).Violations() {
			t.Error(wrong)
		}
	})
}

func distancePercent(t *testing.T) int {
	t.Helper()
	text := os.Getenv(distanceEnv)
	if text == "" {
		t.Skip("takes about an hour: make distance-test")
	}
	percent, err := strconv.Atoi(text)
	if err != nil || percent < 1 {
		t.Fatalf("%s=%s: want a percentage above 0", distanceEnv, text)
	}
	return percent
}

func hasBulkLoad(l layout.Layout) bool { return l.Link(1, 2).BitsPerSecond > 0 }

func (n *distantNodes) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *distantNodes) place(l layout.Layout) {
	n.t.Helper()
	n.layout = l
	n.must(n.net.Place(l))
}

// share returns a context that ends after the chosen percentage of d.
func (n *distantNodes) share(d time.Duration) context.Context {
	return within(n.t, d*time.Duration(n.percent)/100)
}

func (n *distantNodes) primary() localcluster.Status {
	n.t.Helper()
	primary, err := n.WaitPrimary(within(n.t, postgresPatience), max(n.load.Epoch(), 1)-1)
	n.must(err)
	return primary
}

// timeout returns the timeout that the cluster has now.
func (n *distantNodes) timeout() time.Duration {
	n.t.Helper()
	return time.Duration(n.primary().Timing.HealthCheckTimeoutMS) * time.Millisecond
}

// resumeBound returns how long a kill may interrupt writes now.
func (n *distantNodes) resumeBound() time.Duration {
	n.t.Helper()
	if n.layout.BusyPerCore > 0 {
		return resumeWhenBusy
	}
	return n.timeout() + resumeRoundTrips*n.layout.RoundTrip() + resumeSlack
}

// gapSince waits for more writes, so that no gap is cut short, and returns the longest gap since a time.
func (n *distantNodes) gapSince(from time.Duration) time.Duration {
	n.t.Helper()
	n.must(n.load.WaitAcks(within(n.t, postgresPatience), 10))
	return localcluster.LongestGap(n.load.Acks(), localcluster.Interval{From: from, To: n.load.Now()}).Length()
}

// After its first minute in a layout, a cluster keeps its primary for five minutes, and no commit fails. Then each node
// is killed in turn. The layout that loses packets has a node down all the time, so it cannot lose another.
func TestLayouts(t *testing.T) {
	distancePercent(t)
	for _, l := range layout.All() {
		t.Run(l.Name, func(t *testing.T) { atDistance(t, l, engines.Postgres, (*distantNodes).serveAndSurvive) })
		if l.Name == "regions" {
			t.Run("aiondb", func(t *testing.T) { atDistance(t, l, engines.AionDB, (*distantNodes).serveAndSurvive) })
		}
	}
}

func (n *distantNodes) serveAndSurvive() {
	oneDown := n.layout.Link(1, 2).Loss > 0
	if oneDown {
		n.crash(n.primary().NodeID%localcluster.DefaultNodes + 1)
	}
	settling := n.share(settleFor)
	for hasBulkLoad(n.layout) && settling.Err() == nil { // the load is part of that layout
		if err := n.loadInBulk(n.primary().NodeID); err != nil {
			n.t.Logf("a bulk load of the first minute has failed: %v", err)
		}
	}
	<-settling.Done()
	n.staySteady()
	if oneDown {
		return
	}
	// On a thin link the primary goes last. Its rewind would copy all WAL files of the loads, which takes many minutes.
	var last []protocol.NodeID
	if hasBulkLoad(n.layout) {
		last = append(last, n.primary().NodeID)
	}
	for _, node := range n.Nodes() {
		if !slices.Contains(last, node.ID) {
			n.surviveKill(node.ID)
		}
	}
	for _, id := range last {
		n.surviveKill(id)
	}
}

// staySteady fails the test if the epoch changes or a commit fails while it watches.
func (n *distantNodes) staySteady() {
	before, from, watch := n.primary(), n.load.Now(), n.share(steadyFor)
	for hasBulkLoad(n.layout) && watch.Err() == nil {
		if err := n.loadInBulk(before.NodeID); err != nil {
			n.t.Errorf("a bulk load has failed: %v", err)
			break
		}
	}
	<-watch.Done()
	gap, after := n.gapSince(from), n.primary()
	ops := slices.DeleteFunc(n.load.Ops(), func(o localcluster.Op) bool { return o.Start < from })
	acks := localcluster.Acks(ops)
	n.t.Logf("timeout %v, primary %d: %d commits, median %v, longest gap %v", n.timeout(), after.NodeID, len(acks),
		localcluster.Latency(acks, 0.5), gap)
	if after.Epoch != before.Epoch {
		n.t.Errorf("without a fault, node %d in epoch %d was followed by node %d in epoch %d", before.NodeID, before.Epoch,
			after.NodeID, after.Epoch)
	}
	failed := slices.DeleteFunc(ops, func(o localcluster.Op) bool { return o.Outcome == localcluster.OK })
	if len(failed) > 0 {
		n.t.Errorf("without a fault, %d commits have failed, the first: %s (%s)", len(failed), failed[0], failed[0].Code)
	}
}

func (n *distantNodes) loadInBulk(primary protocol.NodeID) error {
	ctx := within(n.t, postgresPatience)
	conn, err := n.Node(primary).ConnectPostgres(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.Query(ctx, bulkLoad)
	return err
}

// surviveKill kills a node of a whole cluster, measures the longest gap in the writes, and starts the node again.
func (n *distantNodes) surviveKill(id protocol.NodeID) {
	n.whole()
	n.must(n.Wait(within(n.t, postgresPatience), "a primary that can lose a node", func(all []localcluster.Status) bool {
		return slices.ContainsFunc(all, func(s localcluster.Status) bool {
			return s.Role == protocol.RolePrimary && s.RestartRisk == ""
		})
	}))
	n.must(n.load.WaitAcks(within(n.t, postgresPatience), 10))
	primary, bound, from := n.primary().NodeID, n.resumeBound(), n.load.Now()
	n.crash(id)
	<-within(n.t, bound).Done() // after the loss of a replica, the gap may begin later
	gap := n.gapSince(from)
	report := n.t.Logf
	if gap > bound {
		report = n.t.Errorf
	}
	report("node %d killed while node %d was primary: no write for %v, at most %v is allowed", id, primary, gap, bound)
	n.must(n.Start(id))
}

// With 150 ms between all nodes, at most a tenth of 20 failovers need a second election, and failovers and
// switchovers take few round trips.
func TestRoundTripsOfFailovers(t *testing.T) {
	const (
		roundTrip                                = 150 * time.Millisecond
		trials                                   = 20
		failoverRoundTrips, switchoverRoundTrips = 15, 20
	)
	atDistance(t, layout.Even(layout.Apart(roundTrip)), engines.Postgres, func(n *distantNodes) {
		count := max(trials*n.percent/100, 1)
		checkMedian := func(what string, gaps []time.Duration, limit time.Duration) {
			slices.Sort(gaps)
			median, report := (gaps[(count-1)/2]+gaps[count/2])/2, t.Logf
			if median > limit*roundTrip {
				report = t.Errorf
			}
			report("the median %s takes %.1f round trips, at most %d are allowed: %v", what,
				median.Seconds()/roundTrip.Seconds(), int(limit), gaps)
		}
		var afterTimeout, switchovers []time.Duration
		repeated := 0
		for range count {
			var epoch protocol.Epoch
			var timeout time.Duration
			gap := n.interrupt(func(_ *postgresNodes, id protocol.NodeID) {
				timeout, epoch = n.timeout(), n.load.Epoch()
				n.crash(id)
			})
			afterTimeout = append(afterTimeout, gap-timeout)
			if _, first, _ := localcluster.Interruption(n.load.Acks(), epoch); first.Epoch > epoch+1 {
				repeated++ // each election uses up an epoch
			}
		}
		checkMedian("failover, less the timeout,", afterTimeout, failoverRoundTrips)
		if allowed := (count + 9) / 10; repeated > allowed {
			t.Errorf("%d of %d failovers needed a second election, at most %d may", repeated, count, allowed)
		}
		for range count {
			switchovers = append(switchovers, n.interrupt((*postgresNodes).handOver))
		}
		checkMedian("switchover", switchovers, switchoverRoundTrips)
	})
}

// All round trips go from 2 to 200 ms and back. A minute after each change, writes flow without anybody's help.
func TestWritesFollowTheDelay(t *testing.T) {
	near, far := layout.Even(layout.Apart(2*time.Millisecond)), layout.Even(layout.Apart(200*time.Millisecond))
	atDistance(t, near, engines.Postgres, func(n *distantNodes) {
		for _, l := range []layout.Layout{far, near} {
			n.must(n.load.WaitAcks(within(t, postgresPatience), 100))
			changed := n.load.Now()
			n.place(l)
			<-n.share(settleFor).Done()
			from := n.load.Now()
			<-n.share(settleFor).Done()
			gap, bound := n.gapSince(from), n.resumeBound()
			t.Logf("at %v: timeout %v, longest gap %v", l.RoundTrip(), n.timeout(), n.gapSince(changed))
			if gap > bound {
				t.Errorf("at %v, writes still pause for %v: at most %v is allowed", l.RoundTrip(), gap, bound)
			}
		}
	})
}
