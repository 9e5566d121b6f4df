package torture

import (
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

// chartWidth is the width of the demo's chart, in columns.
const chartWidth = 64

// event is an action on the cluster, such as a fault.
type event struct {
	at   time.Duration
	name string
}

// chart draws the acknowledged writes between from and to as a line of bars, width
// columns wide, and below it the events where they happened. A column without an
// acknowledgement is a dot.
func chart(acks []localcluster.Op, events []event, from, to time.Duration, width int) (bars string, marks []string) {
	if to <= from || width < 1 {
		return "", nil
	}
	column := func(at time.Duration) int {
		return min(int(int64(at-from)*int64(width)/int64(to-from)), width-1)
	}
	counts := make([]int, width)
	highest := 0
	for _, a := range acks {
		if a.End < from || a.End > to {
			continue
		}
		i := column(a.End)
		counts[i]++
		highest = max(highest, counts[i])
	}
	levels := []rune("▁▂▃▄▅▆▇█")
	var b strings.Builder
	for _, n := range counts {
		if n == 0 {
			b.WriteRune('·')
			continue
		}
		b.WriteRune(levels[(n*len(levels)-1)/highest])
	}

	for _, e := range events {
		if e.at >= from && e.at <= to {
			marks = mark(marks, e.name, column(e.at), width)
		}
	}
	return b.String(), marks
}

// mark adds an arrow at a column, with a name, to the first of the lines that has room. The name stands left of
// its arrow if it would end beyond width.
func mark(lines []string, name string, column, width int) []string {
	label := "↑" + name
	if n := utf8.RuneCountInString(name); column+n >= width && column >= n {
		label, column = name+"↑", column-n
	}
	i := slices.IndexFunc(lines, func(line string) bool { return utf8.RuneCountInString(line) < column })
	if i < 0 {
		i, lines = len(lines), append(lines, "")
	}
	lines[i] += strings.Repeat(" ", column-utf8.RuneCountInString(lines[i])) + label
	return lines
}
