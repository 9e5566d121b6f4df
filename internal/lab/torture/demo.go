package torture

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// demoStepTimeout limits each step of the demo. A step takes about a second, and
	// much longer on a busy machine.
	demoStepTimeout = 30 * time.Second
	// serverStepTimeout is the same for an SQL server, whose data takes longer to create and copy.
	serverStepTimeout = 90 * time.Second

	// The number of acknowledged writes before the first fault, and between two faults.
	// The demo counts writes and not seconds, so that it shows the same on any machine.
	writesBefore  = 300
	writesBetween = 150
	// distantWriters is the number of clients at distance, where each write waits for a round trip.
	distantWriters = 12

	// gapLead is the time before the kill of a replica at which the search for gaps
	// begins.
	gapLead = 100 * time.Millisecond

	// faultKillReplica is the name of the demo's second fault.
	faultKillReplica = "kill-replica"
)

// ErrInterrupted means that the demo was ended before it was complete.
var ErrInterrupted = errors.New("interrupted")

// DemoConfig configures the demo. With the zero value, it runs without output.
type DemoConfig struct {
	// Cluster is the cluster to run, with MinNodes nodes at least.
	Cluster localcluster.Config
	// Out gets a description of what happens; nil means no output. Style colours it. Live
	// shows progress on a line that is rewritten.
	Out   io.Writer
	Style term.Style
	Live  bool
	// Program is the name of this program in the suggested commands.
	Program string
	// Version goes into the verdict.
	Version string
	// Play keeps the cluster running afterwards, until the context ends, so that the user
	// can try things.
	Play bool
	// Keys is the terminal whose keys then kill, freeze and revive nodes; it may be nil.
	Keys io.Reader
}

// Validate reports all problems of the configuration at once.
func (c DemoConfig) Validate() error {
	err := c.Cluster.Validate()
	if n := c.Cluster.Nodes; n > 0 && n < MinNodes {
		err = errors.Join(err, fmt.Errorf("%d nodes: a failover takes at least %d, so that a quorum is left", n, MinNodes))
	}
	return err
}

// DemoVerdict is the result of the demo: the object that `demo --json` prints.
type DemoVerdict struct {
	localcluster.Verdict
	// ReplicaKillGapMS is the longest time without an acknowledged write around the kill
	// of a replica. It should be as short as at any other time.
	ReplicaKillGapMS float64 `json:"replica_kill_gap_ms"`
	// ProxyErrors counts the errors of a client behind the proxy across the switchover. Only PostgreSQL's demo has one.
	ProxyErrors *int `json:"proxy_errors,omitempty"`
}

// demo is one run of the demo.
type demo struct {
	*injector
	cfg      DemoConfig
	began    time.Time
	verdict  DemoVerdict
	faults   []localcluster.Fault
	labels   []string // of the faults, for the chart
	killed   protocol.NodeID
	headings int // written so far
}

// Demo starts a cluster, injects a fixed sequence of faults, and proves from the clients'
// record that no write was lost. The error is the reason why the verdict is bad or
// missing; it is ErrInterrupted if ctx ended first.
//
// No process is left when Demo returns. Data and logs are kept if the configuration names
// a directory for them, or if something went wrong; the verdict contains the path.
func Demo(ctx context.Context, cfg DemoConfig) (DemoVerdict, error) {
	if err := cfg.Validate(); err != nil {
		return DemoVerdict{}, err
	}
	if cfg.Cluster.Nodes == 0 {
		cfg.Cluster.Nodes = MinNodes
	}
	if cfg.Out == nil {
		cfg.Out = io.Discard
	}
	var box sandbox = noSandbox{why: "the demo needs none"}
	if cfg.Cluster.Layout.Distant() {
		box = newSandbox(cfg.Cluster.Nodes)
		cfg.Cluster.Host, cfg.Cluster.Around = box.Host, box.Around
	}
	cfg.Cluster.OwnSessions = cfg.Cluster.OwnSessions || cfg.Cluster.Layout.BusyPerCore > 0 // as busy processes have
	d := &demo{
		injector: newInjector(term.NewStory(cfg.Out, cfg.Style, cfg.Live), box),
		cfg:      cfg, began: time.Now(),
		verdict: DemoVerdict{Verdict: localcluster.Verdict{
			Nodes: cfg.Cluster.Nodes, Failovers: []localcluster.Failover{}, Version: cfg.Version,
			Layout: cfg.Cluster.Layout.Name,
		}},
	}
	d.layout = cfg.Cluster.Layout
	err := errors.Join(d.run(ctx), box.Close())
	d.verdict.OK, d.verdict.Notes = err == nil, d.notes
	if err != nil {
		d.verdict.Reason = err.Error()
	}
	return d.verdict, err
}

func (d *demo) run(ctx context.Context) (err error) {
	if err := d.place(); err != nil {
		return err
	}
	if d.cluster, err = localcluster.New(d.cfg.Cluster); err != nil {
		return err
	}
	defer func() {
		failed := err != nil && !errors.Is(err, ErrInterrupted)
		done := d.Waiting(func() string { return "stopping the nodes" })
		d.cluster.Shutdown(failed)
		done()
		if failed || d.cfg.Cluster.Dir != "" {
			d.verdict.Dir = d.cluster.Dir()
		}
	}()
	stopBusy, err := StartBusy(BusyIn(d.layout), d.cluster.Dir())
	if err != nil {
		return err
	}
	defer stopBusy()
	err = d.steps(ctx)
	d.noteLateness()
	d.verdict.DurationMS = localcluster.Milliseconds(time.Since(d.began))
	if err == nil && d.cfg.Play {
		err = d.play(ctx)
	}
	if d.load != nil {
		if closeErr := d.load.Close(); err == nil {
			err = closeErr
		}
	}
	return err
}

func (d *demo) steps(ctx context.Context) error {
	timeout := demoStepTimeout
	if d.cfg.Cluster.Engine.Server != "" {
		timeout = serverStepTimeout
	}
	for _, step := range []func(context.Context) error{
		d.startNodes, d.elect, d.write, d.killPrimary, d.rejoin, d.killReplica, d.handOverWithProxy, d.prove,
	} {
		limited, cancel := context.WithTimeout(ctx, d.scaled(timeout))
		err := step(limited)
		cancel()
		if ctx.Err() != nil {
			return ErrInterrupted
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (d *demo) startNodes(context.Context) error {
	n := len(d.cluster.Nodes())
	d.Line("")
	what := "real processes"
	if d.cfg.Cluster.Engine.Server != "" {
		what = "nodes, each with its " + d.cfg.Cluster.Engine.Server + " server,"
	}
	roles := fmt.Sprintf("one primary, %d replicas", n-1)
	if d.layout.Witness != 0 {
		roles = fmt.Sprintf("%d with data, and a witness", n-1)
	}
	d.wrapped("  "+d.Bold("aiondb-ha demo")+"  ", d.Dim(fmt.Sprintf("%d %s on this machine: %s", n, what, roles)))
	if d.layout.Name != "" {
		d.wrapped("  "+d.Bold("layout")+"  ", d.layout.Description)
	}
	d.Line("")
	if err := d.cluster.StartAll(); err != nil {
		return err
	}
	d.Table(d.nodeTable())
	d.wrapped("  ", d.Dim("data and logs in "+d.cluster.Dir()))
	d.Line("")
	return nil
}

func (d *demo) elect(ctx context.Context) error {
	started := time.Now()
	done := d.Waiting(func() string { return "waiting for a primary" })
	primary, err := d.cluster.WaitPrimary(ctx, 0)
	done()
	if err != nil {
		return err
	}
	d.heading("elect", "node %s is primary in epoch %d, after %s",
		d.Green(primary.NodeID.String()), primary.Epoch, d.Bold(term.Millis(time.Since(started))))
	d.printTimeout(time.Duration(primary.Timing.HealthCheckTimeoutMS) * time.Millisecond)
	return nil
}

// printTimeout names a health check timeout that is not the default, because it is most of each pause after a kill.
func (d *demo) printTimeout(timeout time.Duration) {
	_, usual, _, _ := ha.ProfileDefault.Times()
	if timeout == usual || timeout == 0 {
		return
	}
	d.detail("", "%s", d.Dim(fmt.Sprintf("health check timeout: %s here, %s by default",
		term.Millis(timeout), term.Millis(usual))))
}

func (d *demo) write(ctx context.Context) (err error) {
	cfg := localcluster.LoadConfig{Log: filepath.Join(d.cluster.Dir(), "requests.jsonl")}
	if d.layout.Distant() {
		cfg.Writers = distantWriters
	}
	if d.load, err = d.cluster.NewLoad(cfg); err != nil {
		return err
	}
	if err := d.waitWrites(ctx, writesBefore); err != nil {
		return err
	}
	acks := d.load.Acks()
	d.heading("write", "%s acknowledged, each first on %d of %d disks  %s",
		d.Bold(term.Count(len(acks))),
		d.verdict.Nodes/2+1, d.verdict.Nodes, d.Dim("median "+term.Millis(localcluster.Latency(acks, 0.5))))
	return nil
}

// waitWrites waits until n more writes are acknowledged.
func (d *demo) waitWrites(ctx context.Context, n int) error {
	defer d.Waiting(func() string { return "writing: " + term.Count(d.load.Acked()) + " acknowledged" })()
	return d.load.WaitAcks(ctx, n)
}

// fault records a fault that begins now, for the log, the judge and the chart.
func (d *demo) fault(name, label string, node protocol.NodeID) time.Duration {
	at := d.load.Mark(name, node)
	d.faults = append(d.faults, localcluster.Fault{Name: name, Interval: localcluster.Interval{From: at}})
	d.labels = append(d.labels, label)
	return at
}

// faultOver records that the cluster has recovered from the last fault.
func (d *demo) faultOver() { d.faults[len(d.faults)-1].To = d.load.Now() }

func (d *demo) killPrimary(ctx context.Context) error {
	if err := d.waitEligible(ctx); err != nil {
		return err
	}
	old, err := d.primary(ctx)
	if err != nil {
		return err
	}
	pid, epoch, wall := d.cluster.PID(old.NodeID), d.load.Epoch(), time.Now()
	d.killed = old.NodeID
	d.fault(string(FaultKill), "kill -9", old.NodeID)
	if err := d.kill(old.NodeID); err != nil {
		return err
	}
	d.heading("kill -9", "node %s, the primary, is dead  %s", d.Red(old.NodeID.String()),
		d.Dim(fmt.Sprintf("pid %d", pid)))
	gap, first, err := d.waitFailover(ctx, epoch)
	if err != nil {
		return fmt.Errorf("after node %d was killed: %w", old.NodeID, err)
	}
	d.printJournal(ctx, first.Node, wall)
	d.detail(d.Bold("promoted"), "node %s is primary in epoch %d: writes paused for %s",
		d.Green(first.Node.String()), first.Epoch, d.Bold(term.Millis(gap)))
	return d.waitWrites(ctx, writesBetween)
}

// waitFailover waits for the first write that an epoch above old acknowledges, and
// returns how long writes were interrupted.
func (d *demo) waitFailover(ctx context.Context, old protocol.Epoch) (gap time.Duration, first localcluster.Op,
	err error) {
	defer d.Waiting(func() string { return "no primary; the clients keep trying" })()
	if _, err := d.load.WaitEpoch(ctx, old); err != nil {
		return 0, first, err
	}
	gap, first, ok := localcluster.Interruption(d.load.Acks(), old)
	if !ok {
		return 0, first, fmt.Errorf("epoch %d acknowledged nothing: there is no interruption to measure", old)
	}
	return gap, first, nil
}

// rejoin starts the killed primary again.
func (d *demo) rejoin(ctx context.Context) error {
	dir := d.cluster.Node(d.killed).WALDir()
	before, _ := jsonlstore.Stat(dir) // after an error, the number of truncated records is unknown
	took, err := d.restart(ctx, d.killed)
	if err != nil {
		return err
	}
	d.faultOver()
	replica, err := d.cluster.API(d.killed).Status(ctx) // Cluster.Status gives up on a busy node
	if err != nil {
		return err
	}
	d.heading("rejoin", "node %s is a replica again, up to LSN %s, after %s",
		d.Green(d.killed.String()), term.Count(int(replica.Position.LSN)), d.Bold(term.Millis(took)))
	after, err := jsonlstore.Stat(dir)
	if cut := cutRecords(before.Terms, after.Terms); err == nil && cut > 0 {
		d.detail("", "%s", d.Dim(fmt.Sprintf("%d unacknowledged record(s) are cut off its log",
			cut)))
	}
	return nil
}

// restart starts a node that was killed, and waits until it has all data.
func (d *demo) restart(ctx context.Context, id protocol.NodeID) (time.Duration, error) {
	defer d.Waiting(func() string { return "node " + id.String() + " restarting from its directory" })()
	started := time.Now()
	if err := d.start(id); err != nil {
		return 0, err
	}
	_, err := d.cluster.WaitWhole(ctx)
	if err == nil {
		err = d.waitEligible(ctx)
	}
	return time.Since(started), err
}

// killReplica shows that the loss of a replica does not interrupt writes.
func (d *demo) killReplica(ctx context.Context) error {
	primary, err := d.primary(ctx)
	if err != nil {
		return err
	}
	victim := d.other(primary.NodeID, d.killed)
	role, back := "a replica", "has all data"
	if d.cluster.Node(victim).Witness {
		role, back = "the witness", "follows the primary"
	}
	from := d.fault(faultKillReplica, "kill -9 "+role, victim)
	if err := d.kill(victim); err != nil {
		return err
	}
	if err := d.waitWrites(ctx, writesBetween); err != nil {
		return err
	}
	gap := localcluster.LongestGap(d.load.Acks(), localcluster.Interval{From: from - gapLead, To: d.load.Now()}).Length()
	d.verdict.ReplicaKillGapMS = localcluster.Milliseconds(gap)
	d.heading("kill -9", "node %s, %s: writes go on, the longest gap is %s",
		d.Red(victim.String()), role, d.Bold(term.Millis(gap)))
	took, err := d.restart(ctx, victim)
	if err != nil {
		return err
	}
	d.faultOver()
	d.detail("", "%s", d.Dim(fmt.Sprintf("node %d started again and %s, after %s", victim, back, term.Millis(took))))
	return nil
}

// handOver makes the node that was killed first primary again, by a switchover.
func (d *demo) handOver(ctx context.Context) error {
	old, err := d.primary(ctx)
	if err != nil {
		return err
	}
	to := d.killed
	if to == old.NodeID {
		to = d.other(old.NodeID)
	}
	epoch := max(d.load.Epoch(), old.Epoch) // a new primary may not have acknowledged a write yet
	d.fault(string(FaultSwitchover), "switchover", old.NodeID)
	if !d.switchover(ctx, old.NodeID, to) {
		// Another node or still the old one may be primary. In any case writes must continue.
		if err := d.waitWrites(ctx, writesBetween); err != nil {
			return fmt.Errorf("after a failed switchover: %w", err)
		}
		if d.load.Epoch() <= epoch {
			d.faultOver()
			return nil
		}
	}
	gap, first, err := d.waitFailover(ctx, epoch)
	if err != nil {
		return fmt.Errorf("after the switchover from node %d: %w", old.NodeID, err)
	}
	d.faultOver()
	outcome := fmt.Sprintf("node %s hands over to node %s", old.NodeID, d.Green(first.Node.String()))
	if first.Node == old.NodeID {
		outcome = fmt.Sprintf("node %s is elected again", d.Green(first.Node.String()))
	}
	d.heading("switchover", "%s, epoch %d: a pause of %s", outcome, first.Epoch, d.Bold(term.Millis(gap)))
	return d.waitWrites(ctx, writesBetween)
}

// prove compares the clients' record with the data of the primary.
func (d *demo) prove(ctx context.Context) error {
	until := d.load.Now()
	primary, failure, err := d.judge(ctx)
	if err != nil {
		return err
	}
	if acks := d.load.Acks(); len(acks) > 0 {
		events := make([]event, len(d.faults))
		for i, f := range d.faults {
			events[i] = event{at: f.From, name: d.labels[i]}
		}
		bars, marks := chart(acks, events, acks[0].End, until, chartWidth)
		d.Line("")
		d.Line("      %s", d.Dim("acknowledged writes"))
		d.Line("      %s", d.Green(bars))
		for _, line := range marks {
			d.Line("      %s", d.Dim(line))
		}
	}
	d.Line("")
	d.printProof(primary)
	return failure
}

// judge fills in the verdict. failure is the reason why it is bad; err is the reason why
// there is none.
func (d *demo) judge(ctx context.Context) (primary protocol.NodeID, failure, err error) {
	defer d.Waiting(func() string { return "reading back the data of the primary" })()
	ops := d.load.Ops() // read this before the data, which must contain everything acknowledged so far
	data, status, err := d.cluster.DumpPrimary(ctx, max(d.load.Epoch(), 1)-1)
	if err != nil {
		return protocol.NoNode, nil, err
	}
	f := localcluster.Judge(localcluster.History{Ops: ops, Data: data, Faults: d.faults}, checkLimit)
	d.verdict.Sum(f)
	d.verdict.UnknownWrites = d.load.Unknown()
	var errs []error
	for _, text := range f.Violations() {
		errs = append(errs, errors.New(text))
	}
	if len(f.Failovers) == 0 {
		errs = append(errs, errors.New("no failover was measured"))
	}
	return status.NodeID, errors.Join(errs...), nil
}
