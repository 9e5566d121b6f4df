package torture

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// titleWidth is the width of the titles of steps, in columns.
	titleWidth = 11
	// maxEvents limits the lines of a node's journal that are shown.
	maxEvents = 9
	// screenWidth is the width of the output, in columns. Only a long path exceeds it.
	screenWidth = 80
)

// wrapped writes text after a prefix, and continues it below its own beginning.
func (j *injector) wrapped(prefix, text string) {
	for _, line := range term.Wrap(text, screenWidth-term.Width(prefix)) {
		j.Line("%s%s", prefix, line)
		prefix = pad("", term.Width(prefix))
	}
}

// heading writes the first line of the next step: what was done, and the result.
func (d *demo) heading(title, format string, args ...any) {
	d.headings++
	d.wrapped(d.Dim(fmt.Sprintf("%4d  ", d.headings))+pad(d.Bold(title), titleWidth)+"  ",
		fmt.Sprintf(format, args...))
}

// detail writes another line of the step.
func (d *demo) detail(title, format string, args ...any) {
	d.wrapped("      "+pad(title, titleWidth)+"  ", fmt.Sprintf(format, args...))
}

// nodeTable lists the nodes. At distance, their own dashboards are out of a browser's reach.
func (d *demo) nodeTable() *term.Table {
	nodes := d.cluster.Nodes()
	if !d.layout.Distant() {
		table := term.NewTable("node", "pid", "cluster port", "dashboard")
		for _, n := range nodes {
			table.Row(d.Bold(n.ID.String()), fmt.Sprint(d.cluster.PID(n.ID)), n.Addr, d.Cyan("http://"+n.APIAddr+"/"))
		}
		return table
	}
	table := term.NewTable("node", "pid", "site", "round trip to site 1", "to site 2", "to site 3").Right(3, 4, 5)
	for _, n := range nodes {
		row := []string{d.Bold(n.ID.String()), fmt.Sprint(d.cluster.PID(n.ID)), fmt.Sprint(layout.Site(n.Machine))}
		for site := 1; site <= layout.Sites; site++ {
			row = append(row, fmt.Sprintf("%d ms", (2*d.layout.Link(n.Machine, site).Delay).Milliseconds()))
		}
		table.Row(row...)
	}
	return table
}

// printProof writes the result of the comparison.
func (d *demo) printProof(primary protocol.NodeID) {
	v := d.verdict
	d.wrapped("  "+d.Bold("proof")+"  ", fmt.Sprintf(
		"%s acknowledged   %s lost   %s acknowledged by two primaries at once",
		d.Bold(term.Count(v.AckedWrites)), zeroIsGood(d.Style, v.LostWrites), zeroIsGood(d.Style, v.DualPrimaryAcks)))
	d.Line("         %s", d.Dim(fmt.Sprintf("the clients' own record, compared with the data of node %d", primary)))
	d.Line("")
}

// printJournal shows what the new primary did since the fault, from its journal. Without
// an answer the demo continues, because the journal is not part of the proof.
func (d *demo) printJournal(ctx context.Context, node protocol.NodeID, fault time.Time) {
	events, err := d.cluster.API(node).Events(ctx, 0)
	if err != nil {
		return
	}
	lines := term.NewTable()
	for _, e := range events {
		since := e.At.Sub(fault)
		if since < 0 || lines.Len() >= maxEvents {
			continue
		}
		lines.Row(fmt.Sprintf("+ %d ms", since.Milliseconds()), term.Safe(e.Event), term.Safe(e.Detail))
	}
	var b strings.Builder
	_ = lines.Right(0).Write(&b, d.Style) // a Builder never fails
	for line := range strings.Lines(b.String()) {
		text := []rune("      " + strings.TrimRight(line, "\n"))
		if len(text) > screenWidth {
			text = append(text[:screenWidth-1], '…')
		}
		d.Line("%s", d.Dim(string(text)))
	}
}

// cutRecords returns the number of truncated records, given the epochs of a log before
// and after.
func cutRecords(before, after []jsonlstore.TermSpan) int {
	cut := uint64(0)
	for _, b := range before {
		kept := b.First - 1
		for _, a := range after {
			if a.Term == b.Term {
				kept = min(a.Last, b.Last)
			}
		}
		cut += b.Last - kept
	}
	return int(cut)
}
