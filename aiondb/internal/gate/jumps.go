package gate

import "strings"

// label returns the label of the block or loop that begins now, or "".
func (w *rewriter) label() string {
	if w.head < 0 || w.t[w.head] != "<" {
		return ""
	}
	return strings.Trim(w.t.at(w.head+2), `"`)
}

// jump is a RETURN, EXIT or CONTINUE.
type jump struct {
	at   int
	from *frame
}

// escapes reports whether handlers cover a jump, and none of them covers its target.
func (w *rewriter) escapes(j jump) bool {
	label, covered, arrived := "", false, false
	if w.find(j.at, "when") > j.at+1 {
		label = strings.Trim(w.t[j.at+1], `"`)
	}
	for f := j.from; f != nil; f = f.outer {
		if f.handlers > j.at {
			covered = !arrived
		}
		target := label == "" && f.loop || label != "" && f.label == label
		arrived = arrived || target && w.t[j.at] != "return"
	}
	return covered
}

// commitAtJumps adds rewrite.leave before each jump that escapes. AionDB finds some duplicate keys only in a commit,
// which must therefore come while the handlers apply. Other jumps get none, so that an outer handler can still undo.
func (w *rewriter) commitAtJumps() {
	for _, j := range w.jumps {
		if w.leave == "" || w.rewrite == rehearsing || !w.escapes(j) {
			continue
		}
		when, end := w.find(j.at, "when"), w.find(j.at, ";")
		if when == end {
			w.add(j.at-1, w.leave)
			continue
		}
		// An assignment takes every condition as it is. IF takes no bare CASE, and brackets take no FROM.
		w.after[when] += " false; DECLARE aiondb_ha_jumps BOOLEAN; BEGIN aiondb_ha_jumps := "
		w.after[end-1] += "; IF aiondb_ha_jumps THEN"
		w.add(end-1, w.leave)
		w.after[end-1] += strings.Join(w.spelled[j.at:when], " ") + "; END IF; END"
	}
}
