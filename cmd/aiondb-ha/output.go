package main

import (
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/term"
)

// object prints a JSON document.
func (a *app) object(document any) error {
	enc := json.NewEncoder(a.stdout)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	return enc.Encode(document)
}

// result prints the document with --json, and otherwise a line of text.
func (a *app) result(in *input, document any, format string, args ...any) error {
	if in.json {
		return a.object(document)
	}
	_, err := fmt.Fprintf(a.stdout, format+"\n", args...)
	return err
}

// shown returns a value for standard output. A terminal would obey its control characters.
func (a *app) shown(value string) string {
	if term.IsTerminal(a.stdout) {
		return term.SafeLines(value)
	}
	return value
}

// noteStale prints a note on standard error that the data may be old.
func (a *app) noteStale(f api.Freshness) {
	if !f.Stale {
		return
	}
	age := "of unknown age: this node has not heard from a leader yet"
	if f.AgeMS >= 0 {
		age = millis(f.AgeMS) + " old"
	}
	fmt.Fprintf(a.stderr, "stale answer, %s (index %d)\n", age, f.Index)
}

// millis formats milliseconds in a suitable unit.
func millis(ms int64) string {
	switch d := time.Duration(ms) * time.Millisecond; {
	case ms < 1000:
		return strconv.FormatInt(ms, 10) + "ms"
	case d < time.Minute:
		return strconv.FormatFloat(d.Seconds(), 'f', 1, 64) + "s"
	case d < 48*time.Hour:
		return d.Round(time.Second).String()
	default:
		return strconv.Itoa(int(d.Hours()/24)) + "d"
	}
}

// micros formats microseconds in a suitable unit.
func micros(us int64) string {
	if us < 1000 {
		return strconv.FormatInt(us, 10) + "µs"
	}
	return strconv.FormatFloat(float64(us)/1000, 'f', 1, 64) + "ms"
}

func megabytes(n int64) string { return strconv.FormatInt(n>>20, 10) }

func count[N ~int | ~int64 | ~uint32 | ~uint64](n N) string { return strconv.FormatUint(uint64(n), 10) }
