package main

import (
	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/term"
)

// operationRows adds a row to the status for each operation that runs or waits.
func operationRows(s api.Status, style term.Style, row func(name, format string, args ...any)) {
	for _, o := range s.Operations {
		waiting := ""
		if o.Waiting != "" {
			waiting = "; " + style.Yellow("waiting: "+term.Safe(o.Waiting))
		}
		row("operation", "%s; step: %s%s", term.Safe(o.Text), term.Safe(o.Step), waiting)
	}
}
