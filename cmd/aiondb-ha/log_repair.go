package main

import (
	"errors"
	"fmt"

	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/logstore"
)

// maxDamageShown bounds the places of damage that people see; log verify --json
// lists them.
const maxDamageShown = 10

// repairBody is what log repair prints as JSON.
type repairBody struct {
	Needed bool            `json:"needed"`
	Done   bool            `json:"done"`
	Copies []string        `json:"copies"`
	Log    repairLogBody   `json:"log"`
	State  repairStateBody `json:"state"`
}

type repairLogBody struct {
	File             string       `json:"file"`
	Cut              bool         `json:"cut"`
	Removed          []string     `json:"removed,omitempty"`
	Indexes          []string     `json:"indexes,omitempty"`
	SecondName       string       `json:"second_name,omitempty"`
	DropBytes        int64        `json:"drop_bytes,omitempty"`
	DeletedDamage    []damageBody `json:"deleted_damage,omitempty"`
	DamageCount      int          `json:"damage_count"`
	Damage           []damageBody `json:"damage"`
	KeptLines        int          `json:"kept_lines"`
	KeptBytes        int64        `json:"kept_bytes"`
	KeptEntries      int          `json:"kept_entries"`
	KeptFirst        uint64       `json:"kept_first"`
	KeptLast         uint64       `json:"kept_last"`
	LostFirst        uint64       `json:"lost_first"`
	LostLast         uint64       `json:"lost_last"`
	LostReadable     int          `json:"lost_readable"`
	LostCommitted    uint64       `json:"lost_committed"`
	LostAcknowledged bool         `json:"lost_acknowledged"`
}

type repairStateBody struct {
	File         string `json:"file"`
	Problem      string `json:"problem"`
	NeedsReset   bool   `json:"needs_reset"`
	Reset        bool   `json:"reset"`
	Term         uint64 `json:"term"`
	RaiseTerm    bool   `json:"raise_term"`
	CommitBefore uint64 `json:"commit_before"`
	CommitAfter  uint64 `json:"commit_after"`
}

func newRepairBody(p jsonlstore.RepairPlan, done bool, copies []string) repairBody {
	l, s := p.Log, p.State
	body := repairBody{
		Needed: p.Needed(), Done: done, Copies: append([]string{}, copies...),
		Log: repairLogBody{
			File: l.File, Cut: l.Cut, Removed: l.Removed, Indexes: l.Indexes, SecondName: l.Link, DropBytes: l.DropBytes,
			DamageCount: l.DamageCount, Damage: []damageBody{},
			KeptLines: l.KeptLines, KeptBytes: l.KeptBytes, KeptEntries: l.KeptEntries, KeptFirst: l.KeptFirst,
			KeptLast:  l.KeptLast,
			LostFirst: l.LostFirst, LostLast: l.LostLast, LostReadable: l.LostReadable, LostCommitted: l.LostCommitted,
			LostAcknowledged: l.LostAcknowledged,
		},
		State: repairStateBody{s.File, s.Problem, s.NeedsReset, s.Reset, s.Term, s.RaiseTerm, s.CommitWas, s.CommitNow},
	}
	for _, d := range l.Damage {
		body.Log.Damage = append(body.Log.Damage, damageBody{d.File, d.Line, d.Offset, d.Index, d.Reason})
	}
	for _, d := range l.DeletedDamage {
		body.Log.DeletedDamage = append(body.Log.DeletedDamage, damageBody{d.File, d.Line, d.Offset, d.Index, d.Reason})
	}
	return body
}

func setupLogRepair(fs *pflag.FlagSet) runner {
	yes := fs.Bool("yes", false, "carry out the repair; without this flag nothing is changed")
	reset := fs.Bool("reset-state", false,
		"replace a damaged raft_state.json by one derived from the log, with the danger described above")
	return func(a *app, in *input) error {
		options := jsonlstore.RepairOptions{ResetState: *reset}
		if !*yes {
			p, err := jsonlstore.PlanRepair(in.args[0], options, foreignCommands)
			if err != nil {
				return err
			}
			return a.repairReport(in, p, false, nil)
		}
		var res jsonlstore.RepairResult
		err := a.asOwnerOfLog(in.args[0], func() (err error) {
			if a.dryRun() {
				res.RepairPlan, err = rehearseRepair(in.args[0], options)
				return err
			}
			res, err = jsonlstore.Repair(in.args[0], options, foreignCommands)
			return err
		})
		if errors.Is(err, jsonlstore.ErrNeedsReset) {
			return fmt.Errorf("%w; `aiondb-ha log repair %s` explains what --reset-state would do, and its danger",
				err, term.Safe(in.args[0]))
		}
		for _, name := range res.Copies {
			if err != nil {
				err = fmt.Errorf("%w; %s is a copy of the old file", err, name)
			}
		}
		if err != nil {
			return err
		}
		return a.repairReport(in, res.RepairPlan, res.Needed() && !a.dryRun(), res.Copies)
	}
}

// rehearseRepair returns the plan of a repair, and why jsonlstore.Repair would refuse it.
func rehearseRepair(dir string, options jsonlstore.RepairOptions) (jsonlstore.RepairPlan, error) {
	p, err := jsonlstore.PlanRepair(dir, options, foreignCommands)
	if err != nil || !p.Needed() {
		return p, err
	}
	if source, err := jsonlstore.OpenSource(dir, foreignCommands); errors.Is(err, logstore.ErrInUse) {
		return p, err
	} else if err == nil { // any other error is about the damage
		_ = source.Close() // nothing was written
	}
	if p.State.NeedsReset && !p.State.Reset {
		return p, fmt.Errorf("%s: %s: %w; nothing was changed", p.State.File, p.State.Problem, jsonlstore.ErrNeedsReset)
	}
	return p, nil
}

// repairReport prints what a repair would do or has done.
func (a *app) repairReport(in *input, p jsonlstore.RepairPlan, done bool, copies []string) error {
	if in.json {
		return a.object(newRepairBody(p, done, copies))
	}
	r := repairTable{Table: term.NewTable(), style: a.style(), p: p, dir: in.args[0]}
	if !p.Needed() {
		r.nothing()
		return r.Write(a.stdout, r.style)
	}
	r.log()
	r.state()
	r.result(done, copies)
	return r.Write(a.stdout, r.style)
}

type repairTable struct {
	*term.Table
	style term.Style
	p     jsonlstore.RepairPlan
	dir   string
}

func (r *repairTable) row(name, format string, args ...any) {
	r.Row(r.style.Dim(name), fmt.Sprintf(format, args...))
}

func (r *repairTable) nothing() {
	l := r.p.Log
	r.row("log", "%s: %s", term.Safe(l.File), entriesOf(l.KeptEntries, l.KeptFirst, l.KeptLast))
	if t := r.p.Torn; t != nil {
		r.row("torn tail", "line %d, byte offset %d, %d bytes, an incomplete write; the next start removes it",
			t.Line, t.Offset, t.Bytes)
	}
	r.row("verdict", "%s", r.style.Green("nothing to repair"))
}

func entriesOf(n int, first, last uint64) string {
	if n == 0 {
		return "no entries"
	}
	return span("entry", "entries", first, last)
}

func (r *repairTable) log() {
	l := r.p.Log
	r.row("log", "%s, %d bytes, %d lines", term.Safe(l.File), l.Bytes, l.Lines)
	for i, d := range l.Damage {
		if i == maxDamageShown {
			r.row("", "%d more places; `aiondb-ha log verify --json %s` lists them", l.DamageCount-i, term.Safe(r.dir))
			break
		}
		index := ""
		if d.Index > 0 {
			index = fmt.Sprintf(", index %d", d.Index)
		}
		where := ""
		if d.File != l.File {
			where = term.Safe(d.File) + ": "
		}
		if d.Line == 0 { // the file is missing
			r.row("damage", "%s%s", where, term.Safe(d.Reason))
			continue
		}
		r.row("damage", "%sline %d, byte offset %d%s: %s", where, d.Line, d.Offset, index, term.Safe(d.Reason))
	}
	if s := r.p.State; s.LowerCommit && !l.Cut {
		r.row("damage", "the log ends with index %d, but %s says that %d was committed", l.KeptLast, term.Safe(s.File),
			s.CommitWas)
	}
	for _, path := range l.Indexes {
		r.row("index", "%s is rebuilt from its part; no entry is lost", term.Safe(path))
	}
	for i, d := range l.DeletedDamage {
		if i == maxDamageShown {
			break
		}
		r.row("damage", "line %d, byte offset %d: %s; it is before the first entry that is not deleted", d.Line,
			d.Offset, term.Safe(d.Reason))
	}
	if l.DropBytes > 0 {
		r.row("removed", "the first %d bytes, lines of deleted entries; no entry is lost", l.DropBytes)
	}
	if l.Link != "" {
		r.row("removed", "%s, a second name of the open part", term.Safe(l.Link))
	}
	kept := entriesOf(l.KeptEntries, l.KeptFirst, l.KeptLast)
	switch {
	case l.DropBytes > 0:
		kept = fmt.Sprintf("%s, %d bytes", kept, l.KeptBytes-l.DropBytes)
	case l.KeptLines > 0:
		kept = fmt.Sprintf("%s, %s, %d bytes", span("line", "lines", 1, l.KeptLines), kept, l.KeptBytes)
	}
	r.row("kept", "%s", kept)
	if l.Cut && l.Bytes > l.KeptBytes {
		r.row("cut off", "%s, from byte offset %d, %d bytes", span("line", "lines", min(l.KeptLines+1, l.Lines),
			l.Lines), l.KeptBytes, l.Bytes-l.KeptBytes)
	}
	for _, path := range l.Removed {
		r.row("set aside", "%s, as a whole", term.Safe(path))
	}
	r.lost()
}

func (r *repairTable) lost() {
	l := r.p.Log
	if !l.Cut && l.LostCommitted == 0 {
		return
	}
	lost := "an entry whose index is unreadable, and everything after it"
	switch {
	case l.LostFirst > 0:
		lost = span("entry", "entries", l.LostFirst, l.LostLast)
	case l.LostLast > 0:
		lost = fmt.Sprintf("entries up to %d", l.LostLast)
	}
	if l.LostReadable > 0 {
		lost += fmt.Sprintf(" (%d are readable, but a log cannot have gaps)", l.LostReadable)
	}
	if l.LostCommitted > 0 {
		lost += fmt.Sprintf(", committed up to index %d", l.LostCommitted)
	}
	r.row("lost", "%s", lost)
	promise := "this node may have acknowledged these entries to other nodes;"
	if l.LostAcknowledged {
		promise = "this node has acknowledged these entries to other nodes;"
	}
	r.row(r.style.Red("danger"), "%s", promise)
	r.row("", "while all other nodes run, starting it with an empty directory is safer")
}

func (r *repairTable) state() {
	s := r.p.State
	if s.LowerCommit {
		r.row("state", "the commit index, %d, becomes %d", s.CommitWas, s.CommitNow)
	}
	if s.RaiseTerm {
		r.row("state", "the term becomes %d, the highest in the removed part; the vote in that term counts as used", s.Term)
	}
	if !s.NeedsReset {
		return
	}
	r.row("state", "%s cannot be used: %s", term.Safe(s.File), term.Safe(s.Problem))
	r.row("", "the log shows that the node's term is %d or higher; its votes, and other keys, are unknown", s.Term)
	r.row("--reset-state", "derives it from the log: term %d, the vote in that term counts as used, no commit index",
		s.Term)
	r.row(r.style.Red("danger"),
		"if this node has voted in a term above %d, it can vote a second time: then there may be two leaders", s.Term)
	r.row("", "in one term, and entries that the cluster has confirmed are lost. Restoring a good copy of the file, or")
	r.row("", "starting it with an empty directory while all other nodes run, is safer.")
}

func (r *repairTable) result(done bool, copies []string) {
	for _, name := range copies {
		r.row("copy", "%s", term.Safe(name))
	}
	switch l := r.p.Log; {
	case done:
		r.row("result", "%s", r.style.Green("repaired: "+entriesOf(l.KeptEntries, l.KeptFirst,
			l.KeptLast)+", no damage left"))
	case r.p.State.NeedsReset && !r.p.State.Reset:
		r.row("result", "nothing was changed; a repair requires --reset-state")
	default:
		r.row("result", "nothing was changed: --yes carries out the repair and keeps copies of the old files")
	}
}
