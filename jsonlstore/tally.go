package jsonlstore

import (
	"cmp"
	"math"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/logstore"
)

// entrySpan counts entries.
type entrySpan struct {
	count       int
	first, last uint64 // indexes; 0, 0: no entries
}

func (s *entrySpan) add(index uint64) {
	s.count, s.first, s.last = s.count+1, cmp.Or(s.first, index), index
}

// termRun is a range of consecutive entries with the same term.
type termRun struct{ Term, First, Last uint64 }

// linePlace is the end of a line.
type linePlace struct {
	path string
	line int
	end  int64
}

// tally counts the readable entries of a log, from readPayloads on.
type tally struct {
	entries      entrySpan
	kept, behind entrySpan // those before and after the first loss
	keptTo       linePlace // of the last kept entry
	laterBatch   bool      // some entries were written after the first lost one had been synced

	batches         int
	terms           []termRun
	types, commands map[string]int
	commit          uint64 // highest commit index in the lines
	maxTerm         uint64 // highest term, including that of an interrupted batch

	batch   uint64         // first index of the last batch
	pending []pendingEntry // that batch, which may turn out to be interrupted
}

type pendingEntry struct {
	linePlace
	index, term, commit uint64
	kind, command       string // "": not counted
	behind              bool
}

// addEntry decodes, counts and visits an entry, as far as the request demands.
func (w *walker) addEntry(path string, line rawLine, p *parsedLine) error {
	var entry *raft.Log
	if w.depth >= readPayloads {
		entry = new(raft.Log)
		if err := p.fill(entry); err != nil { // invalid despite the right checksum
			return w.note(damageIn(path, line.number, line.offset, p.index, "%v", err), &w.loss)
		}
		w.count(linePlace{path, line.number, line.end}, p, entry)
	}
	if w.visit == nil {
		return nil
	}
	return w.visit(path, line, p.index, entry)
}

func (w *walker) count(at linePlace, p *parsedLine, entry *raft.Log) {
	if p.batch == 0 || p.batch != w.batch {
		w.settleUpTo(logstore.MaxIndex)
		w.batch = cmp.Or(p.batch, p.index)
	}
	e := pendingEntry{linePlace: at, index: p.index, term: p.term, commit: min(p.commit, p.index),
		behind: w.loss.count > 0}
	if w.depth == readCommands {
		if e.kind = typeWord(entry.Type); entry.Type == raft.LogCommand {
			e.command = commandName(entry.Data)
		}
	}
	w.pending, w.maxTerm = append(w.pending, e), max(w.maxTerm, p.term)
	if e.behind {
		lost := w.loss.list[0].Index
		w.laterBatch = w.laterBatch || p.batch == 0 || lost != 0 && p.batch > lost
	}
}

// settleUpTo counts the pending batch, unless it ends after last.
func (t *tally) settleUpTo(last uint64) {
	if n := len(t.pending); n == 0 || t.pending[n-1].index > last {
		return
	}
	t.batches++
	for _, e := range t.pending {
		t.entries.add(e.index)
		t.commit = max(t.commit, e.commit)
		countName(t.types, e.kind, math.MaxInt)
		countName(t.commands, e.command, maxCommandNames)
		if n := len(t.terms); n > 0 && t.terms[n-1].Term == e.term {
			t.terms[n-1].Last = e.index
		} else {
			t.terms = append(t.terms, termRun{Term: e.term, First: e.index, Last: e.index})
		}
		if e.behind {
			t.behind.add(e.index)
		} else {
			t.kept.add(e.index)
			t.keptTo = e.linePlace
		}
	}
	t.pending = t.pending[:0]
}

func countName(counts map[string]int, name string, limit int) {
	if name == "" {
		return
	}
	if counts[name] == 0 && len(counts) >= limit {
		name = otherCommand
	}
	counts[name]++
}
