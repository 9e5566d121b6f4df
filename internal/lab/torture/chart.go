package torture

import (
	"strings"
	"time"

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
func chart(acks []localcluster.Op, events []event, from, to time.Duration, width int) (bars, marks string) {
	if to <= from || width < 1 {
		return "", ""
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

	line := []rune{}
	for _, e := range events {
		if e.at < from || e.at > to {
			continue
		}
		at := column(e.at)
		if len(line) > 0 && at <= len(line) {
			at = len(line) + 1 // right of the previous label
		}
		for len(line) < at {
			line = append(line, ' ')
		}
		line = append(line, []rune("↑"+e.name)...)
	}
	return b.String(), string(line)
}
