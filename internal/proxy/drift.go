package proxy

import (
	"bytes"
	"fmt"
	"strings"
)

// drift follows whether the prepared statements of a session would mean the same if they were parsed now. No view of
// the server tells under which settings a statement was parsed. In a doubt, drift says that they would not.
type drift struct {
	needed  inputs // what the named statements may depend on
	stale   inputs // the part of needed that may have changed since a statement was parsed
	unnamed inputs // what may have changed since the unnamed statement was parsed
	recent  inputs // what may have changed since the last snapshot

	// The server reports only some settings, and not one that has changed back within a request. So the texts count too.
	open    effects // of the requests since the session was idle
	lasting effects // of the named statements, which can run at any time
	touched inputs  // what the session may ever have set
	batched bool    // a statement has run since the last Sync
}

// change records that settings have changed, or may have.
func (d *drift) change(set inputs) {
	d.stale |= d.needed & set
	d.unnamed |= set
	d.recent |= set
}

// settable returns the settings that statements with these effects may change.
func (d *drift) settable(e effects) inputs {
	if e.resetsAll {
		return d.touched
	}
	return e.sets
}

// request records a message of the client. idle says whether the session was between two transactions.
func (d *drift) request(r *request, idle bool) {
	if idle {
		d.open = effects{}
	}
	named := r.kind == 'P' && len(r.statement) > 0
	d.touched |= r.sets
	d.open.add(r.effects)
	if named || r.prepares {
		d.lasting.add(r.effects)
	}
	unseen := d.settable(d.open) | d.settable(d.lasting)&^inReported
	if d.batched {
		unseen |= d.settable(d.lasting)
	}
	switch {
	case r.prepares || named && r.cut:
		d.needed = inSettings
		d.stale |= unseen
	case named:
		needs := inputsOf(string(r.text))
		d.needed |= needs
		d.stale |= needs & unseen
	}
	if r.isUnnamed('P') {
		d.unnamed = unseen
	}
	d.change(unseen &^ inReported)
	d.batched = r.kind == 'E' || d.batched && r.kind != 'S' && r.kind != 'Q'
}

func (e *effects) add(other effects) {
	e.sets, e.resetsAll = e.sets|other.sets, e.resetsAll || other.resetsAll
}

// review records the items of a snapshot. It returns why the statements cannot be prepared again, or "".
func (d *drift) review(items []item) (obstacle string) {
	var needed inputs
	for _, it := range items {
		if it.kind == kindSet { // a function can make a setting that no request has named
			unnamed := inputNamed(it.name) &^ inReported &^ d.touched
			d.lasting.sets |= unnamed
			d.touched |= unnamed
			d.change(unnamed)
		} else if it.isStatement() {
			needed |= inputsOf(it.value) &^ inEncoding // the server has converted the text
		}
	}
	d.stale = (d.stale | d.recent&^d.needed) & needed // a function can also prepare a statement
	d.needed, d.recent = needed, 0
	switch {
	case needed&inClock != 0:
		return "a prepared statement has a constant such as 'now', which stands for the time of its preparation"
	case d.stale != 0:
		return fmt.Sprintf("a prepared statement may depend on an earlier value of %s", strings.Join(d.stale.names(), " or "))
	}
	return ""
}

// keepsUnnamed reports whether the unnamed statement with this text can be prepared again.
func (d *drift) keepsUnnamed(sql string) bool {
	return inputsOf(sql)&(d.unnamed|inClock) == 0 && !borrowsColumns(sql)
}

// gaps has the statements that a move has not restored completely, by name. Few clients notice that, so the session
// ends only when one would.
type gaps map[string]gap

type gap uint8

const (
	gapColumns gap = iota + 1 // the statement runs, but has no description
	gapWhole                  // it is missing, or executes a statement with a gap
)

// executedBy reports whether a text with an EXECUTE may name a statement with a gap.
func (g gaps) executedBy(text []byte) bool {
	text = bytes.ToLower(text)
	for name := range g {
		if name != "" && bytes.Contains(text, bytes.ToLower([]byte(name))) {
			return true
		}
	}
	return false
}

// meets records a message of the client. It reports whether the answer could differ because of a gap.
func (g gaps) meets(r *request) bool {
	if r.kind == 'Q' || r.isUnnamed('P') {
		delete(g, "")
	}
	switch {
	case r.executes:
		return g.executedBy(r.text)
	case r.statement == nil:
		return false
	case r.kind == 'C':
		delete(g, string(r.statement))
	}
	found := g[string(r.statement)]
	return r.kind == 'D' && found != 0 || r.kind == 'B' && found == gapWhole
}
