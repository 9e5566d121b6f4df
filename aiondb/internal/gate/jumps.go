package gate

import "strings"

// label returns the label of the block or loop that begins now, or "".
func (w *rewriter) label() string {
	if w.head < 0 || w.t[w.head] != "<" {
		return ""
	}
	return strings.Trim(w.t.at(w.head+2), `"`)
}

// noteJump records a RETURN, EXIT or CONTINUE in each frame that it leaves.
func (w *rewriter) noteJump(i int) {
	label := ""
	if w.find(i, "when") > i+1 {
		label = strings.Trim(w.t[i+1], `"`)
	}
	for depth := len(w.open) - 1; depth >= 0; depth-- {
		f := &w.open[depth]
		f.jumps = append(f.jumps, i)
		if w.t[i] != "return" && (label == "" && f.loop || label != "" && f.label == label) {
			return
		}
	}
}

// leaveAt adds rewrite.leave before a jump. AionDB finds some duplicate keys only in a commit, which must therefore
// come while the handlers still apply. A jump's condition moves into an IF statement, and is evaluated once.
func (w *rewriter) leaveAt(jump int) {
	if w.leave == "" || w.left[jump] {
		return
	}
	w.left[jump] = true
	when, end := w.find(jump, "when"), w.find(jump, ";")
	if when == end {
		w.add(jump-1, w.leave)
		return
	}
	w.after[when] += " false; IF("
	w.after[end-1] += ") THEN"
	w.add(end-1, w.leave)
	w.after[end-1] += strings.Join(w.spelled[jump:when], " ") + "; END IF"
}
