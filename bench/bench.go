package main

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"time"
)

// scale defines the extent of a run.
type scale struct {
	name    string
	rounds  int // of every paired measurement
	appends int // StoreLogs calls per round; half of them for larger batches
	reads   int // GetLog calls per round
	preload int // entries in a log before the first measurement
	small   int // entries of the small log
	large   int // entries of the large log
	opens   int // rounds of opening
	cuts    int // rounds of deleting a prefix, each on a new copy
	batches int // appends per round of the mixed load
	// leastReads prolongs such a round until its readers have made so many calls. They get less time in a fast store.
	leastReads int
	bulk       []string
}

var scales = map[string]scale{
	"quick": {name: "quick", rounds: 21, appends: 32, reads: 1000, preload: 2000, small: 10_000, large: 50_000,
		opens: 5, cuts: 3, batches: 100, bulk: []string{"opaque"}},
	"standard": {name: "standard", rounds: 25, appends: 32, reads: 1000, preload: 5000, small: 10_000, large: 200_000,
		opens: 7, cuts: 3, batches: 200, bulk: []string{"opaque", "KvWrite"}},
	"full": {name: "full", rounds: 31, appends: 40, reads: 2000, preload: 10_000, small: 10_000, large: 1_000_000,
		opens: 5, cuts: 3, batches: 200, bulk: []string{"opaque", "KvWrite"}},
}

// bench is a run of the program.
type bench struct {
	scale    scale
	dir      string // temporary; removed by the caller
	only     *regexp.Regexp
	pause    time.Duration // between the calls in the rows of StoreLogs
	listing  bool          // only collect the names of the measurements
	names    []string
	progress io.Writer
	rows     []row
}

// wants reports whether a measurement is selected.
func (b *bench) wants(name string) bool {
	b.names = append(b.names, name)
	return !b.listing && (b.only == nil || b.only.MatchString(name))
}

func (b *bench) add(r row) { b.rows = append(b.rows, r) }

// run makes all selected measurements.
func (b *bench) run() error {
	for _, part := range []func(*bench) error{storeLogs, slowAppends, getLog, stableStore, largeLogs, mixedLoad} {
		if err := part(b); err != nil {
			return err
		}
	}
	return nil
}

// step makes one measurement in a temporary directory, if it is selected.
func (b *bench) step(name string, do func(dir string) error) error {
	if !b.wants(name) {
		return nil
	}
	return b.inDir(name, do)
}

func (b *bench) inDir(name string, do func(dir string) error) error {
	dir, err := os.MkdirTemp(b.dir, "")
	if err != nil {
		return err
	}
	start := time.Now()
	if err := do(dir); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	fmt.Fprintf(b.progress, "%-48s %6.1f s\n", name, time.Since(start).Seconds())
	return os.RemoveAll(dir)
}

// payloadKind is a kind of payloads.
type payloadKind struct {
	name string
	make func(size int) payloads
}

// payloadKinds are the kinds that all measurements use. textKinds are used only where
// their encoding in the log of jsonlstore can matter.
var (
	payloadKinds = []payloadKind{
		{"opaque", func(size int) payloads { return newOpaque(size) }},
		{"KvWrite", func(size int) payloads { return newCommands(size) }},
	}
	textKinds = []payloadKind{
		{"text", func(size int) payloads { return newText(size) }},
		{"JSON", func(size int) payloads { return newJSON(size) }},
	}
)

// kindsOf returns the kinds to measure in a size. Text and JSON take part only if
// encoding them takes a noticeable time.
func kindsOf(size int) []payloadKind {
	if size < 1024 {
		return payloadKinds
	}
	return slices.Concat(payloadKinds, textKinds)
}
