package life

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// In the sound record, commit N begins in second N, and has segment N to itself.
const (
	firstLost, lastLost = 41, 45
	lastOld, last       = 150, 200 // the last commits of versions 17 and 18
	segment             = 100
	recovered           = 1001
)

func second(n int) time.Duration { return time.Duration(n) * time.Second }

func position(n, offset int) protocol.Position {
	p := protocol.Position{Timeline: 1, LSN: protocol.LSN(n*segment + offset)}
	if n > lastLost {
		p.Timeline = recovered
	}
	return p
}

// rowsUntil returns the commits up to one that the cluster has kept.
func rowsUntil(end int) Rows {
	rows := Rows{}
	for n := 1; n <= end; n++ {
		if n > lastOld {
			rows[n] = 18
		} else if n < firstLost || n > lastLost {
			rows[n] = 17
		}
	}
	return rows
}

// sound returns a life with a disaster and an upgrade in which nothing is wrong.
func sound() Record {
	backup := func(name string, major, at, target, end int) Backup {
		return Backup{Name: name, Major: major, Start: position(at, 0), End: position(at, 5), Ended: second(at),
			Restores: []Restore{{Rows: rowsUntil(end)}, {Target: second(target) + time.Millisecond, Rows: rowsUntil(target)}}}
	}
	r := Record{Rows: rowsUntil(last), Nodes: []Node{{ID: 2, Rows: rowsUntil(last)}}, SegmentBytes: segment,
		Losses:    []Loss{{After: position(firstLost-1, 20), Epoch: recovered}},
		Backups:   []Backup{backup("old", 17, 1, 60, lastOld), backup("new", 18, lastOld+2, 190, last)},
		Consumers: []Consumer{{Rows: rowsUntil(30), Error: "no slot"}, {Began: second(50), Rows: rowsUntil(last)}}}
	for n := 1; n <= last; n++ {
		r.Commits = append(r.Commits, Commit{ID: n, Began: second(n), Ended: second(n) + time.Second/10, Acked: true,
			Before: position(n, 10), After: position(n, 20)})
		r.Segments = append(r.Segments, Segment{position(n, 0).Timeline, uint64(n), second(n + 2)})
		r.Samples = append(r.Samples, Sample{At: second(n), Archive: Up})
	}
	return r
}

// delay lets some segments arrive in a later second. Until then, the samples have a condition and warnings.
func (r *Record) delay(from, to, until int, a Archive, codes ...string) {
	for n := from; n <= to; n++ {
		r.Segments[n-1].Arrived = second(until)
	}
	for n := from; n < until; n++ {
		r.Samples[n-1].Archive, r.Samples[n-1].Codes = a, codes
	}
}

func TestJudgeFindsEachFault(t *testing.T) {
	for _, c := range []struct {
		check Check
		says  string
		plant func(*Record)
	}{
		{CheckRows, "lacks 1, from commit 40 ", func(r *Record) { delete(r.Rows, firstLost-1) }},
		{CheckRows, "lacks 1, from commit 46 ", func(r *Record) { delete(r.Rows, lastLost+1) }},
		{CheckRows, "lacks 5", func(r *Record) { r.Losses = nil }},
		{CheckRows, "should not have 1, from commit 41 ", func(r *Record) { r.Rows[firstLost] = 17 }},
		{CheckRows, "no client wrote", func(r *Record) { r.Rows[last+1] = 18 }},
		{CheckRows, "node 2 has 194", func(r *Record) { delete(r.Nodes[0].Rows, 7) }},
		{CheckRows, "node 2 has 196", func(r *Record) { r.Nodes[0].Rows[firstLost] = 17 }},
		{CheckAmcheck, "bad index", func(r *Record) { r.Nodes[0].Amcheck = "bad index" }},

		{CheckRestore, "fails: no start", func(r *Record) { r.Backups[0].Restores[0].Error = "no start" }},
		{CheckRestore, "lacks 1, from commit 150 ", func(r *Record) { delete(r.Backups[0].Restores[0].Rows, lastOld) }},
		{CheckRestore, "not have 1, from commit 41 ", func(r *Record) { r.Backups[0].Restores[0].Rows[firstLost] = 17 }},
		{CheckRestore, "not have 1, from commit 45 ", func(r *Record) { r.Backups[0].Restores[1].Rows[lastLost] = 17 }},
		{CheckRestore, "lacks 1, from commit 59 ", func(r *Record) { r.Backups[0].Restores[1].Rows = rowsUntil(58) }},
		{CheckRestore, "not have 1, from commit 61 ", func(r *Record) { r.Backups[0].Restores[1].Rows = rowsUntil(61) }},
		{CheckRestore, "major version of commit 151 ", func(r *Record) { r.Backups = r.Backups[:1] }},
		{CheckRestore, "lacks 1, from commit 200 ", func(r *Record) {
			r.Commits[last-1].Acked = false // but the cluster has it
			delete(r.Backups[1].Restores[0].Rows, last)
		}},

		{CheckConsumer, "lacks 1, from commit 70 ", func(r *Record) { delete(r.Consumers[1].Rows, 70) }},
		{CheckConsumer, "lacks 1, from commit 29 ", func(r *Record) { delete(r.Consumers[0].Rows, 29) }},
		{CheckConsumer, "from commit 31 ", func(r *Record) { r.Consumers[0].Error = "" }},

		{CheckStatus, "hole at commit 10 ", func(r *Record) { r.delay(10, 10, 30, Up) }},
		{CheckStatus, "hole at commit 11 ", func(r *Record) { r.delay(11, 11, 31, Up, "node_down") }},
		{CheckStatus, "hole at commit 50 ", func(r *Record) { r.Segments[49].Timeline = 1 }},
		{CheckStatus, "ends before commit 10 ", func(r *Record) { r.delay(10, 30, 30, Down) }},
		{CheckStatus, "ends before commit 50 ", func(r *Record) { r.delay(50, 140, 140, Slow) }},
		{CheckStatus, "no backup has", func(r *Record) { r.Backups[1].Ended = second(lastOld + 20) }},
		{CheckStatus, "green in the end", func(r *Record) { r.Nodes[0].Amcheck = "bad index" }},
		{CheckStatus, "still warns", func(r *Record) { r.Samples[last-1].Codes = []string{"node_down"} }},

		{CheckEvidence, "0 rows", func(r *Record) { *r = Record{} }},
		{CheckEvidence, "0 consumers", func(r *Record) { r.Consumers = nil }},
		{CheckEvidence, "backup old", func(r *Record) { r.Backups[0].Restores = r.Backups[0].Restores[:1] }},
		{CheckEvidence, "backup new", func(r *Record) { r.Backups[1].Restores = r.Backups[1].Restores[1:] }},
	} {
		t.Run(fmt.Sprint(c.check, " ", c.says), func(t *testing.T) {
			r := sound()
			c.plant(&r)
			found := Judge(r)
			if !slices.ContainsFunc(found, func(v Violation) bool {
				return v.Check == c.check && strings.Contains(v.Text, c.says)
			}) {
				t.Errorf("the judge finds %q", found)
			}
		})
	}
}

func TestJudgeAcceptsWhatIsRight(t *testing.T) {
	for name, change := range map[string]func(*Record){
		"the sound record":          func(*Record) {},
		"a commit that failed":      func(r *Record) { r.Commits = append(r.Commits, Commit{ID: last + 1}) },
		"a commit at the target":    func(r *Record) { delete(r.Backups[0].Restores[1].Rows, 60) },
		"a consumer of lost rows":   func(r *Record) { r.Consumers[1].Rows[firstLost] = 17 },
		"a commit before the slot":  func(r *Record) { delete(r.Consumers[1].Rows, 49) },
		"a hole that is filled":     func(r *Record) { r.delay(10, 10, 20, Up) },
		"a hole with a warning":     func(r *Record) { r.delay(10, 10, 90, Up, "postgres_archive_incomplete") },
		"a hole before a backup":    func(r *Record) { r.delay(lastOld-2, lastOld-2, last, Up) },
		"a slow archive":            func(r *Record) { r.delay(50, 100, 100, Slow) },
		"a backup of the lost site": func(r *Record) { r.Backups = append(r.Backups, Backup{End: position(lastLost, 0)}) },
	} {
		r := sound()
		if change(&r); len(Judge(r)) > 0 {
			t.Errorf("%s: the judge finds %q", name, Judge(r))
		}
	}
}
