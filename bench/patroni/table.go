//go:build linux

package main

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"

	"github.com/aiondb/aiondb-ha/bench/turns"
)

// row names a measurement.
type row struct {
	name     string
	decimals int
}

// table collects the values of all rounds for both contestants.
type table struct {
	rows   []row
	values [][2][]float64
}

func (t *table) add(r row, who int, value float64) {
	if !slices.Contains(t.rows, r) {
		t.rows, t.values = append(t.rows, r), append(t.values, [2][]float64{})
	}
	i := slices.Index(t.rows, r)
	t.values[i][who] = append(t.values[i][who], value)
}

func (t *table) print(out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "median (range)\t%s\t%s\tratio\n", names[0], names[1])
	for i, r := range t.rows {
		fmt.Fprint(w, r.name)
		for _, v := range t.values[i] {
			if len(v) == 0 {
				fmt.Fprint(w, "\t-")
				continue
			}
			fmt.Fprintf(w, "\t%.*f (%.*f-%.*f)", r.decimals, turns.Median(v), r.decimals, slices.Min(v),
				r.decimals, slices.Max(v))
		}
		ratio := "-"
		if ours, theirs := t.values[i][0], t.values[i][1]; len(theirs) > 0 && turns.Median(theirs) > 0 {
			ratio = fmt.Sprintf("%.2f", turns.Median(ours)/turns.Median(theirs))
		}
		fmt.Fprintf(w, "\t%s\n", ratio)
	}
	return w.Flush()
}
