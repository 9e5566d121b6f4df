package torture

import (
	"fmt"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/protocol"
)

// printIntro describes the run before it begins.
func (r *run) printIntro() {
	v := &r.verdict
	r.Line("")
	r.Line("  %s  %d nodes, %v, seed %d", r.Bold("torture"), v.Nodes, r.cfg.Duration, v.Seed)
	r.Line("  network  %s", v.Network)
	if v.Layout != "" {
		r.Line("  layout   %s; at most %v without a primary", r.layout.Description, r.cfg.MaxGap)
	}
	r.Line("  disk     %s", v.Disk)
	r.printSettings()
	if len(v.LeftOut) > 0 {
		r.Line("  %s     not possible on this machine: %s", r.Yellow("note"), strings.Join(v.LeftOut, ", "))
	}
	r.Line("")
}

// progress returns the line that is shown during a step.
func (r *run) progress(s Step) string {
	passed := (r.load.Now() - r.from).Round(time.Second)
	return fmt.Sprintf("%v of %v  step %d, %s  epoch %d  %s acknowledged ", passed, r.cfg.Duration, s.N, s.Fault,
		r.load.Epoch(), term.Count(r.load.Acked()))
}

func nodeName(id protocol.NodeID) string {
	if id == protocol.NoNode {
		return "all nodes"
	}
	return "node " + id.String()
}

// printStep writes the line of a step that is done.
func (r *run) printStep(s StepResult) {
	var extra []string
	if s.Step.Turns > 0 {
		extra = append(extra, fmt.Sprintf("%d turns", s.Step.Turns))
	}
	if s.Step.Variant {
		extra = append(extra, "variant")
	}
	if s.Step.During != "" {
		extra = append(extra, string(s.Step.During))
	}
	if s.Workload != "" {
		extra = append(extra, "with "+s.Workload)
	}
	recovery := "recovered after " + term.Millis(s.Whole-s.To)
	if s.Whole == 0 {
		recovery = r.Red("not recovered")
	}
	node := nodeName(s.Node)
	if s.Node != protocol.NoNode {
		node = fmt.Sprintf("%s %s", s.Step.Target, node)
	}
	r.Line("  %s  %7s %s %s  %s  %s", r.Dim(fmt.Sprintf("%4d", s.Step.N)), (s.From - r.from).Round(100*time.Millisecond),
		pad(r.Bold(string(s.Step.Fault)), 16), pad(node, 17),
		pad(fmt.Sprintf("%v %s", s.Step.For, strings.Join(extra, " ")), 18), r.Dim(recovery))
}

// pad adds blanks to text until it is width columns wide.
func pad(text string, width int) string {
	return text + strings.Repeat(" ", max(0, width-term.Width(text)))
}

// zeroIsGood formats the number of violations of one kind, with the colour for zero or
// not.
func zeroIsGood(style term.Style, n int) string {
	if n == 0 {
		return style.Green("0")
	}
	return style.Red(term.Count(n))
}

// printVerdict writes the tables at the end.
func (r *run) printVerdict() {
	v := r.verdict
	if r.load == nil {
		return
	}
	r.Line("")
	if v.Interrupted {
		r.Line("  %s  the run was interrupted, and covers less time than was asked for", r.Yellow("note"))
	}
	r.Table(failoverTable(v))
	r.Line("")
	linearizable := r.Green("yes")
	switch {
	case !v.Linearizable && v.LinearizableUnproven > 0:
		linearizable = r.Yellow(fmt.Sprintf("not proven for %d keys", v.LinearizableUnproven))
	case !v.Linearizable:
		linearizable = r.Red("no")
	}
	table := term.NewTable().Right(1)
	table.Row("acknowledged writes", term.Count(v.AckedWrites))
	table.Row("lost", zeroIsGood(r.Style, v.LostWrites))
	table.Row("acknowledged by two primaries at once", zeroIsGood(r.Style, v.DualPrimaryAcks))
	table.Row("reads of old values", zeroIsGood(r.Style, v.StaleReads))
	table.Row(fmt.Sprintf("linearizable (%s requests, %s keys)", term.Count(v.SharedOps), term.Count(v.SharedKeys)),
		linearizable)
	table.Row("longest time without a primary while a quorum was connected",
		term.Millis(time.Duration(v.LongestWithoutPrimaryMS*1e6)))
	if v.LongestWithoutDataMS > 0 {
		table.Row("apart from that, longest wait for a rewind that the quorum needed",
			term.Millis(time.Duration(v.LongestWithoutDataMS*1e6)))
	}
	if v.Faults[FaultIsolate] > 0 {
		table.Row("last acknowledgement by a primary after it was cut off",
			term.Millis(time.Duration(v.LastAckAfterCutMS*1e6)))
	}
	table.Row("longest time until all nodes had recovered from a fault",
		term.Millis(time.Duration(v.SlowestRecoveryMS*1e6)))
	if v.CheckedProbes > 0 {
		table.Row(fmt.Sprintf("longest time with a wrong probe (%s answers)", term.Count(v.CheckedProbes)),
			term.Millis(time.Duration(v.LongestWrongProbeMS*1e6)))
	}
	if len(v.Workloads) > 0 {
		table.Row("faults on direct streams, in moves, and in recovery conflicts",
			fmt.Sprintf("%d, %d, %d", v.FaultsOnDirectStreams, v.FaultsInMoves, v.Workloads[replayConflict]))
		table.Row("damages to the directory of a relay", term.Count(v.DamagedRelays))
	}
	table.Row("failovers, and those without a fault", fmt.Sprintf("%d, %d", len(v.Failovers), v.UnprovokedFailovers))
	r.Table(table)
	r.Line("")
	if r.engine.Name == engines.AionDB.Name {
		r.Line("  %s  the reads avoid AionDB's cache of results, which can return an old row", r.Yellow("note"))
	}
	for _, text := range v.Violations {
		r.Line("  %s  %s", r.Red("wrong"), term.Safe(text))
	}
	if v.Report != "" {
		r.Line("  report: %s", v.Report)
	}
	if v.Dir != "" {
		r.Line("  data, logs and records: %s", v.Dir)
	}
	if !v.OK {
		flags := fmt.Sprintf("--seed %d", v.Seed)
		if v.Layout != "" {
			flags += " --layout " + v.Layout
		}
		r.Line("  to repeat this script: %s", flags)
	}
}

// failoverTable shows how long failovers took, by fault.
func failoverTable(v Verdict) *term.Table {
	table := term.NewTable("FAULT", "TIMES", "FAILOVERS", "MEDIAN MS", "P95 MS", "SLOWEST MS").Right(1, 2, 3, 4, 5)
	for _, name := range append([]string{localcluster.NoFault}, FaultNames()...) {
		times, n := v.Times[name], v.Faults[Fault(name)]
		if n == 0 && times.Count == 0 {
			continue
		}
		row := []string{name, fmt.Sprint(n), fmt.Sprint(times.Count)}
		if times.Count > 0 {
			for _, ms := range []float64{times.MedianMS, times.P95MS, times.MaxMS} {
				row = append(row, fmt.Sprintf("%.0f", ms))
			}
		}
		table.Row(row...)
	}
	return table
}
