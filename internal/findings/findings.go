// Package findings turns what a node has observed into what it tells operators: findings with stable codes, the risk
// of a restart, and one verdict over all nodes. It has no clock and does no I/O.
//
// Code decides by the code of a finding. Only older.go reads texts, because earlier releases send nothing else.
package findings

import (
	"cmp"
	"slices"

	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Finding is a condition that needs the attention of an operator.
type Finding = protocol.Finding

// kindOf returns the kind of a code. A code that is not ours is a warning without a next step.
func kindOf(code string) kind {
	if i := slices.IndexFunc(kinds, func(k kind) bool { return k.code == code }); i >= 0 {
		return kinds[i]
	}
	return kind{code: code, severity: warning}
}

// New returns a finding with the severity and the next step of its code.
func New(code string, node protocol.NodeID, text string) Finding {
	k := kindOf(code)
	return Finding{Code: code, Severity: k.severity, Node: node, Text: text, Next: k.next}
}

// Each returns a finding for each text that is not empty.
func Each(code string, node protocol.NodeID, texts ...string) (all []Finding) {
	for _, text := range texts {
		if text != "" {
			all = append(all, New(code, node, text))
		}
	}
	return all
}

// advised returns a finding whose text ends with its next step.
func advised(code string, node protocol.NodeID, text string) Finding {
	return New(code, node, text+": "+kindOf(code).next)
}

// Complete fills in what an engine or an embedder has left out, and drops the findings without a text. plain is the
// code of those that have none.
func Complete(given []Finding, plain string, node protocol.NodeID) (all []Finding) {
	for _, f := range given {
		whole := New(cmp.Or(f.Code, plain), cmp.Or(f.Node, node), f.Text)
		whole.Next = cmp.Or(f.Next, whole.Next)
		if f.Severity == critical || f.Severity == warning || f.Severity == info {
			whole.Severity = f.Severity
		}
		if f.Text != "" {
			all = append(all, whole)
		}
	}
	return all
}

// Texts returns findings as plain warnings.
func Texts(all []Finding) []string { return codes.Texts(all) }

// Find returns the first finding with a code, and whether there is one.
func Find(all []Finding, code string) (Finding, bool) {
	if i := slices.IndexFunc(all, func(f Finding) bool { return f.Code == code }); i >= 0 {
		return all[i], true
	}
	return Finding{}, false
}
