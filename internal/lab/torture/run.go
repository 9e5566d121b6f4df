// Package torture runs a cluster of real processes under load, injects faults, and checks
// with the clients' own record whether the cluster kept its promises.
//
//	Scheduler ──► Step ──► injector ──► processes, links, disks
//	                          │ disruptions
//	localcluster.Load ──► localcluster.Judge ──► Verdict, report
//
// The demo is a short torture with a fixed script and a commentary.
package torture

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// MinNodes is the smallest cluster that survives the loss of a node.
	MinNodes = 3
	// MaxNodes is the largest cluster that can be tortured.
	MaxNodes = 7
	// MaxDuration limits a run, because the clients' record grows with it.
	MaxDuration = 6 * time.Hour

	// NodeCommand is the command of the program that runs a node with Ailments.
	NodeCommand = "torture-node"

	// startTimeout limits the start of the cluster.
	startTimeout = 2 * time.Minute
	// readBackTimeout limits the reading of all data at the end.
	readBackTimeout = 3 * time.Minute
	// checkLimit limits the check of one key for linearizability.
	checkLimit = 20 * time.Second
	// verifyTimeout limits the verification of one node's log.
	verifyTimeout = time.Minute
	// writePace is how long a writer pauses between two writes.
	writePace = 8 * time.Millisecond
	// aiondbPace replaces it for AionDB, whose start takes time in proportion to its rows: 29,000 after 15 minutes.
	aiondbPace = 125 * time.Millisecond
	// maxBusy limits the processes that keep the processor busy.
	maxBusy = 64
)

// Config configures a run. Zero values mean the defaults that are named.
type Config struct {
	// Duration is how long faults are injected; 0 means a minute.
	Duration time.Duration
	// Nodes is the size of the cluster, MinNodes to MaxNodes; 0 means MinNodes.
	Nodes int
	// Seed determines the script; 0 means a random one.
	Seed uint64
	// Faults are the faults to choose from; empty means all that the machine allows.
	Faults []Fault
	// Required are faults that come first, on the primary, and happen even if Duration is over. Those that take the
	// primary away last longer than MaxGap. They must be among Faults. One that the machine does not allow is left out.
	Required []Fault
	// Script is a list of steps to execute instead of random ones, except those that the machine
	// does not allow. Their numbers need not be set.
	Script []Step
	// Steps is the maximum number of steps; 0: only Duration limits the run.
	Steps int
	// Target restricts the faults that could hit any node to one target; "": any.
	Target Target
	// Layout places the machines; the zero value means loopback.
	Layout layout.Layout
	// MaxGap is the longest permitted time without an acknowledged write while a quorum is
	// connected; 0 means localcluster.MaxWithoutPrimary and BoundRoundTrips.
	MaxGap time.Duration
	// MaxWrongProbe is how long a probe may contradict what a client of PostgreSQL finds; 0 means the constant
	// and BoundRoundTrips, of the layout and of FaultSlowNet.
	MaxWrongProbe time.Duration
	// Plain leaves PostgreSQL with its default settings, without other workloads, and its probes unchecked.
	Plain bool
	// Busy is the number of processes that keep the processors and the disk busy meanwhile.
	Busy int
	// Keep is a directory for data, logs and records, new or empty. "": they are kept
	// only if something is wrong.
	Keep string
	// Report is the file for the report. "": there is one only in a directory that is
	// kept.
	Report string
	// Env is added to the environment of the nodes.
	Env []string
	// Binary is the program to run; "" means this one.
	Binary string
	// Engine is the database of all nodes; the zero value means the demo's.
	Engine engines.Engine
	// Database is the program of the nodes if it is another one. It must serve /v1/data like the
	// demo's database, at the address for replicas. FaultDatabase has no effect on it.
	Database string
	// Version goes into the verdict.
	Version string
	// Out gets a description of what happens; nil means no output. Style colours it. Live
	// shows progress on a line that is rewritten.
	Out   io.Writer
	Style term.Style
	Live  bool
}

// Validate reports all problems of the configuration at once.
func (c Config) Validate() error {
	var errs []error
	if c.Duration < 0 || c.Duration > MaxDuration {
		errs = append(errs, fmt.Errorf("%v: want more than 0 and at most %v", c.Duration, MaxDuration))
	}
	if c.Nodes != 0 && (c.Nodes < MinNodes || c.Nodes > MaxNodes) {
		errs = append(errs, fmt.Errorf("%d nodes: want %d to %d", c.Nodes, MinNodes, MaxNodes))
	}
	for _, f := range c.Required {
		if len(c.Faults) > 0 && !slices.Contains(c.Faults, f) || len(c.Faults) == 0 && f == FaultCalm {
			errs = append(errs, fmt.Errorf("the required fault %q is not among the faults to choose from", f))
		}
	}
	if c.Steps > 0 && c.Steps < len(c.Required) {
		errs = append(errs, fmt.Errorf("%d steps: want at least the %d required ones", c.Steps, len(c.Required)))
	}
	for _, f := range slices.Concat(c.Faults, c.Required) {
		known := false
		for _, spec := range faultSpecs() {
			known = known || spec.fault == f
		}
		if !known {
			errs = append(errs, fmt.Errorf("unknown fault %q: want one of %s", f, strings.Join(FaultNames(), ", ")))
		}
	}
	if c.Steps < 0 || c.Busy < 0 || c.Busy > maxBusy {
		errs = append(errs, fmt.Errorf("%d steps, %d busy processes: want no negative number and at most %d processes",
			c.Steps, c.Busy, maxBusy))
	}
	if c.MaxGap < 0 {
		errs = append(errs, fmt.Errorf("%v without a primary: want more than 0", c.MaxGap))
	}
	if c.MaxWrongProbe < 0 {
		errs = append(errs, fmt.Errorf("%v with a wrong probe: want more than 0", c.MaxWrongProbe))
	}
	if c.Target != "" && c.Target != OnPrimary && c.Target != OnReplica {
		errs = append(errs, fmt.Errorf("target %q: want %s or %s", c.Target, OnPrimary, OnReplica))
	}
	return errors.Join(errs...)
}

// run is one run.
type run struct {
	*injector
	cfg     Config
	dir     *runDir
	began   time.Time
	results []StepResult
	final   finalState
	verdict Verdict

	prepared bool // PostgreSQL has acknowledged a prepared transaction, and nobody has ended it

	from, until time.Duration // when faults were injected, on the clock of the load
}

// StepResult is the result of a step.
type StepResult struct {
	Step  Step            `json:"step"`
	Node  protocol.NodeID `json:"node"` // that was hit; NoNode: all
	From  time.Duration   `json:"from_ns"`
	To    time.Duration   `json:"to_ns"`    // when the fault was over
	Whole time.Duration   `json:"whole_ns"` // when every node had recovered; 0: never
	Error string          `json:"error,omitempty"`

	Workload string `json:"workload,omitempty"` // of other clients meanwhile
}

// Run tortures a cluster and judges it by what the clients saw. The error is the reason
// why the verdict is missing or bad. When ctx ends, the faults end, and the verdict
// covers the time until then. No process is left when Run returns.
func Run(ctx context.Context, cfg Config) (Verdict, error) {
	if err := cfg.Validate(); err != nil {
		return Verdict{}, err
	}
	if cfg.Duration == 0 {
		cfg.Duration = time.Minute
	}
	if cfg.Nodes == 0 {
		cfg.Nodes = MinNodes
	}
	for cfg.Seed == 0 {
		cfg.Seed = rand.Uint64() >> 11 // few enough bits for every JSON parser
	}
	for _, step := range cfg.Script {
		cfg.Faults = append(cfg.Faults, step.Fault)
	}
	if cfg.Out == nil {
		cfg.Out = io.Discard
	}
	box := newSandbox(cfg.Nodes + spareMachines)
	r := &run{
		injector: newInjector(term.NewStory(cfg.Out, cfg.Style, cfg.Live), box), cfg: cfg, began: time.Now(),
		verdict: Verdict{
			Verdict: localcluster.Verdict{Nodes: cfg.Nodes, Failovers: []localcluster.Failover{}, Version: cfg.Version},
			Faults:  map[Fault]int{}, Seed: cfg.Seed, Network: box.Network(), Disk: box.Disk(),
			Workloads: map[string]int{},
		},
	}
	r.binary, r.diskMachine, r.voters = cfg.Binary, cfg.Nodes, []electorate{firstVoters(cfg.Nodes)}
	r.engine, r.layout = cfg.Engine, cfg.Layout
	r.cfg.MaxGap = cmp.Or(cfg.MaxGap, r.scaled(localcluster.MaxWithoutPrimary))
	r.verdict.Layout, r.verdict.MaxGapMS = cfg.Layout.Name, localcluster.Milliseconds(r.cfg.MaxGap)
	err := errors.Join(r.run(ctx), box.Close())
	if err != nil {
		r.verdict.Reason = err.Error()
	}
	r.verdict.OK = err == nil
	r.verdict.Notes = r.notes
	r.verdict.DurationMS = localcluster.Milliseconds(time.Since(r.began))
	r.printVerdict()
	return r.verdict, err
}

func (r *run) run(ctx context.Context) (err error) {
	if err := r.place(); err != nil {
		return err
	}
	if r.dir, err = newRunDir(r.cfg.Keep); err != nil {
		return err
	}
	if r.engine.OtherUser { // its servers never run as root, and must reach their directories
		if err := os.Chmod(r.dir.path, 0o711); err != nil { //nolint:gosec // others can enter it, not read it
			return err
		}
	}
	failure := r.torture(ctx)
	r.noteLateness()
	if r.cluster != nil {
		done := r.Waiting(func() string { return "stopping the nodes" })
		r.cluster.Shutdown(true)
		done()
	}
	if r.load != nil { // there is something to judge
		r.inspect()
		failure = errors.Join(failure, r.judge())
	}
	keep, err := r.dir.close(r.sandbox, failure != nil)
	if keep {
		r.verdict.Dir = r.dir.path
	}
	return errors.Join(failure, err)
}

// torture starts the cluster, injects faults until the time is over, and reads all
// data back.
func (r *run) torture(ctx context.Context) error {
	scheduler, err := r.newScheduler()
	if err != nil {
		return err
	}
	if err := r.startCluster(ctx); err != nil {
		return err
	}
	r.printIntro()
	stopBusy, err := StartBusy(r.cfg.Busy+BusyIn(r.layout), r.dir.path)
	if err != nil {
		return err
	}
	defer stopBusy()
	r.from = r.load.Now()
	judgeProbes := r.watchProbes()
	err = r.steps(ctx, scheduler)
	r.until = r.load.Now()
	judgeProbes()
	r.verdict.Interrupted = ctx.Err() != nil
	if err == nil {
		err = r.recovered("at the end")
	}
	if err == nil {
		err = r.serving()
	}
	return errors.Join(err, r.load.Close(), r.readBack())
}

// newScheduler returns a scheduler for the faults that were asked for and that the
// machine allows.
func (r *run) newScheduler() (*Scheduler, error) {
	var faults []Fault
	for _, spec := range faultSpecs() {
		asked := len(r.cfg.Faults) == 0 && spec.weight > 0
		for _, f := range r.cfg.Faults {
			asked = asked || f == spec.fault
		}
		possible := map[need]bool{
			needsNothing: true, needsNetwork: r.sandbox.CanCut(), needsLine: r.sandbox.CheckDistance() == nil,
			needsDisk:     r.sandbox.CanFill() && !r.engine.Heavy,       // the disk is too small for its data
			needsLoop:     r.sandbox.CanBreak() && r.cfg.Database == "", // another program need not end with its node
			needsPostgres: r.engine.Name == engines.Postgres.Name,
		}
		switch {
		case asked && possible[spec.needs]:
			faults = append(faults, spec.fault)
		case asked && (spec.needs != needsPostgres || len(r.cfg.Faults) > 0): // no machine would allow it
			r.verdict.LeftOut = append(r.verdict.LeftOut, string(spec.fault))
		}
	}
	s, err := NewScheduler(r.cfg.Seed, r.cfg.Nodes, faults)
	if err != nil {
		return nil, err
	}
	for _, step := range r.cfg.Script {
		if slices.Contains(faults, step.Fault) {
			s.Script = append(s.Script, step)
			r.cfg.Steps = len(s.Script)
		}
	}
	s.Longest, s.Target = max(r.cfg.Duration/4, time.Second), r.cfg.Target
	return s, nil
}

// startCluster starts the nodes and the load.
func (r *run) startCluster(ctx context.Context) (err error) {
	defer r.Waiting(func() string { return "starting the nodes" })()
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	cfg := localcluster.Config{
		Nodes: r.cfg.Nodes, Spares: spareMachines, Binary: r.cfg.Binary, Args: []string{NodeCommand},
		Dir: filepath.Join(r.dir.path, "cluster"), Env: slices.Concat(r.engine.Stress, r.cfg.Env), Engine: r.engine,
		Host: r.sandbox.Host, Around: r.sandbox.Around, OwnSessions: true, Layout: r.layout,
		NodeEnv: func(n localcluster.Node) []string { return r.settings[n.ID] },
	}
	if r.cfg.Database != "" {
		cfg.Binary, cfg.Args, cfg.OwnPort = r.cfg.Database, []string{}, true
	}
	r.cluster, err = localcluster.New(cfg)
	if err != nil {
		return err
	}
	if !r.engine.Heavy {
		if err := r.dir.mount(r.sandbox, r.cluster.Node(protocol.NodeID(r.diskMachine)).DataDir); err != nil {
			return err
		}
	}
	if err := r.cluster.StartAll(); err != nil {
		return err
	}
	primary, err := r.cluster.WaitPrimary(ctx, 0)
	if err != nil {
		return err
	}
	if strings.HasSuffix(primary.Database, "without aiondb_guard") {
		r.note("this is %s: a primary that wakes from a pause may answer reads with old data, which fails the run; "+
			"docs/postgresql/overview.md says how to install the guard", primary.Database)
	}
	if r.drawsForPostgres() {
		if err := r.configureServers(ctx); err != nil {
			return err
		}
	}
	pace := writePace
	if r.engine.Name == engines.AionDB.Name {
		pace = aiondbPace
	}
	load, err := r.cluster.NewLoad(localcluster.LoadConfig{
		Pace: pace, SharedKeys: true, Log: filepath.Join(r.dir.path, "requests.jsonl"),
	})
	if err != nil {
		return err
	}
	r.load = load
	_, err = r.waitWhole(ctx)
	return err
}

// steps executes the required steps, and then one after the other until the time is over. All end with ctx.
func (r *run) steps(ctx context.Context, scheduler *Scheduler) error {
	timed, cancel := context.WithTimeout(ctx, r.cfg.Duration)
	defer cancel()
	required := scheduler.require(r.cfg.Required, r.cfg.MaxGap)
	for n := 0; r.cfg.Steps == 0 || n < r.cfg.Steps; n++ {
		if n == required {
			ctx = timed
		}
		if ctx.Err() != nil {
			break
		}
		r.injector.step = scheduler.Next()
		r.verdict.Script = append(r.verdict.Script, r.injector.step.String())
		if err := r.doStep(ctx, r.injector.step); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) doStep(ctx context.Context, s Step) error {
	hideProgress := r.Waiting(func() string { return r.progress(s) })
	defer hideProgress()
	hold(ctx, s.Lead)
	if ctx.Err() != nil {
		return nil
	}
	if err := r.redraw(ctx, s); err != nil {
		return err
	}
	r.prepareStreams(ctx, s)
	r.countDirect(ctx)
	workload, stopWorkload := r.startWorkload(ctx, s)
	defer stopWorkload()
	node, other, err := r.choose(ctx, s)
	if err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return fmt.Errorf("before step %s: %w", s, err)
	}
	if s.Target == OnAll {
		node = protocol.NoNode
	}
	if s.Fault == FaultVoter && r.cluster.FreeMachine() != 0 {
		s.Target, node = OnNew, r.cluster.NextID()
	}
	result := StepResult{Step: s, Node: node, From: r.load.Mark(string(s.Fault), node), Workload: workload}
	r.verdict.Faults[s.Fault]++
	if s.Fault == FaultDiskFull { // it may have to add that node
		node, err = r.nodeWithDisk(ctx)
		result.Node = node
	}
	if err == nil {
		err = r.inject(ctx, s, node, other)
	}
	result.To = r.load.Now()
	stopWorkload()
	var exited *localcluster.ExitedError
	switch {
	case errors.As(err, &exited):
	case err != nil:
		err = fmt.Errorf("step %s: %w", s, err)
	default:
		if err = r.recovered(fmt.Sprintf("after step %s", s)); err == nil {
			result.Whole = r.load.Now()
		}
	}
	if err != nil {
		result.Error = err.Error()
	}
	r.results = append(r.results, result)
	hideProgress()
	r.printStep(result)
	return err
}

// recovered waits until the cluster has recovered, even if the run is interrupted, so
// that the last step is complete.
func (r *run) recovered(when string) error {
	ctx, cancel := context.WithTimeout(context.Background(), r.scaled(wholeTimeout))
	defer cancel()
	for _, n := range r.cluster.Nodes() {
		if r.down[n.ID] != nil && !r.cluster.Running(n.ID) {
			if err := r.start(n.ID); err != nil {
				return err
			}
		}
	}
	if _, err := r.waitWhole(ctx); err != nil {
		return fmt.Errorf("%s: %w: %w", when, errNotWhole, err)
	}
	return nil
}

// serving waits until clients can use every database. A replica that has all WAL may still refuse them: PostgreSQL
// does so for up to 15 s after a start beside a transaction with many subtransactions.
func (r *run) serving() error {
	ctx, cancel := context.WithTimeout(context.Background(), r.scaled(wholeTimeout))
	defer cancel()
	if err := r.cluster.Wait(ctx, "every database to serve", func(all []localcluster.Status) bool {
		return !slices.ContainsFunc(all, func(s localcluster.Status) bool {
			return s.Condition != nil && !s.Condition.Serving
		})
	}); err != nil {
		return fmt.Errorf("at the end: %w: %w", errNotWhole, err)
	}
	return nil
}

// inspect verifies the nodes' Raft logs, and searches their output for signs of a bug.
func (r *run) inspect() {
	defer r.Waiting(func() string { return "verifying the logs" })()
	binary := r.cfg.Binary
	if binary == "" {
		binary, _ = os.Executable()
	}
	for _, n := range r.cluster.Nodes() {
		ctx, cancel := context.WithTimeout(context.Background(), verifyTimeout)
		out, err := exec.CommandContext(ctx, binary, "log", "verify", n.StateDir()).CombinedOutput()
		cancel()
		if err != nil {
			text := strings.TrimSpace(string(out))
			r.violation("the Raft log of node %d is damaged: %v: %s", n.ID, err, text[strings.LastIndexByte(text, '\n')+1:])
		}
		r.checkOutput(n)
	}
}

// checkOutput searches the output of a node for signs of a bug.
func (j *injector) checkOutput(n localcluster.Node) {
	if line := bugLine(n.LogPath); line != "" {
		j.violation("node %d logged: %s", n.ID, line)
	}
}

// bugLine returns the first line of a node's output that only a bug can cause.
func bugLine(path string) string {
	raw, err := os.ReadFile(path)
	if err != nil {
		return "nothing: " + err.Error()
	}
	for line := range strings.Lines(string(raw)) {
		for _, sign := range []string{"WARNING: DATA RACE", "panic: ", "fatal error: "} {
			if strings.Contains(line, sign) {
				return strings.TrimSpace(line)
			}
		}
	}
	return ""
}
