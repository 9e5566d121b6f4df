package survey

import (
	"cmp"
	"math"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/logstore"
)

// entrySpan counts entries.
type entrySpan struct {
	Count       int
	First, Last uint64 // indexes; 0, 0: no entries
}

func (s *entrySpan) add(index uint64) {
	s.Count, s.First, s.Last = s.Count+1, cmp.Or(s.First, index), index
}

// termRun is a range of consecutive entries with the same term.
type termRun struct{ Term, First, Last uint64 }

// linePlace is the end of a line.
type linePlace struct {
	Path string
	Line int
	End  int64
}

// tally counts the readable entries of a log, from Payloads on.
type tally struct {
	Entries      entrySpan
	Kept, Behind entrySpan // those before and after the first loss
	KeptTo       linePlace // of the last kept entry
	LaterBatch   bool      // some entries were written after the first lost one had been synced

	Batches         int
	Terms           []termRun
	Types, Commands map[string]int
	Commit          uint64 // highest commit index in the lines
	MaxTerm         uint64 // highest term, including that of an interrupted batch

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
func (w *walker) addEntry(path string, line logfile.Line, p *codec.Line) error {
	var entry *raft.Log
	if w.Depth >= Payloads {
		entry = new(raft.Log)
		if err := p.Fill(entry); err != nil { // invalid despite the right checksum
			return w.note(damageIn(path, line.Number, line.Offset, p.Index, "%v", err), &w.Loss)
		}
		w.count(linePlace{path, line.Number, line.End}, p, entry)
	}
	if w.Visit == nil {
		return nil
	}
	return w.Visit(path, line, p.Index, entry)
}

func (w *walker) count(at linePlace, p *codec.Line, entry *raft.Log) {
	if p.Batch == 0 || p.Batch != w.batch {
		w.settleUpTo(logstore.MaxIndex)
		w.batch = cmp.Or(p.Batch, p.Index)
	}
	e := pendingEntry{linePlace: at, index: p.Index, term: p.Term, commit: min(p.Commit, p.Index),
		behind: w.Loss.Count > 0}
	if w.Depth == Commands {
		if e.kind = codec.TypeWord(entry.Type); entry.Type == raft.LogCommand {
			e.command = codec.CommandName(entry.Data)
		}
	}
	w.pending, w.MaxTerm = append(w.pending, e), max(w.MaxTerm, p.Term)
	if e.behind {
		lost := w.Loss.List[0].Index
		w.LaterBatch = w.LaterBatch || p.Batch == 0 || lost != 0 && p.Batch > lost
	}
}

// settleUpTo counts the pending batch, unless it ends after last.
func (t *tally) settleUpTo(last uint64) {
	if n := len(t.pending); n == 0 || t.pending[n-1].index > last {
		return
	}
	t.Batches++
	for _, e := range t.pending {
		t.Entries.add(e.index)
		t.Commit = max(t.Commit, e.commit)
		countName(t.Types, e.kind, math.MaxInt)
		countName(t.Commands, e.command, codec.MaxCommandNames)
		if n := len(t.Terms); n > 0 && t.Terms[n-1].Term == e.term {
			t.Terms[n-1].Last = e.index
		} else {
			t.Terms = append(t.Terms, termRun{Term: e.term, First: e.index, Last: e.index})
		}
		if e.behind {
			t.Behind.add(e.index)
		} else {
			t.Kept.add(e.index)
			t.KeptTo = e.linePlace
		}
	}
	t.pending = t.pending[:0]
}

func countName(counts map[string]int, name string, limit int) {
	if name == "" {
		return
	}
	if counts[name] == 0 && len(counts) >= limit {
		name = codec.OtherCommand
	}
	counts[name]++
}
