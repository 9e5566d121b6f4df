package findings

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

// packet is the condition of a database as gossip carries it. Earlier releases read the warnings, and there is no room
// for each text twice. So a label has the rest of each finding.
type packet struct {
	api.Condition
	Labels []label `json:"labels,omitempty"`
}

// label has the fields of a finding that do not follow from its code. That of a plain warning is empty.
type label struct {
	Code     string            `json:"c,omitempty"`
	Severity protocol.Severity `json:"s,omitempty"`
	Next     string            `json:"n,omitempty"`
}

func labelOf(f Finding) (l label) {
	k := kindOf(f.Code)
	if f.Code != DatabaseWarning {
		l.Code = f.Code
	}
	if f.Severity != k.severity {
		l.Severity = f.Severity
	}
	if f.Next != k.next {
		l.Next = f.Next
	}
	return l
}

// omitted returns the finding that stands for those without room, with the highest of their severities.
func omitted(rest []Finding) Finding {
	sum := New(FindingsOmitted, protocol.NoNode, "")
	for _, severity := range []protocol.Severity{info, warning, critical} {
		if slices.ContainsFunc(rest, func(f Finding) bool { return f.Severity == severity }) {
			sum.Severity = severity
		}
	}
	return sum
}

// Pack encodes a condition in at most limit bytes. What does not fit is left out: the access rules first, then the
// next steps, then the last warnings, then the ends of the fault and of the reason for the stream.
func Pack(c *api.Condition, limit int) []byte {
	if c == nil {
		return nil
	}
	short := packet{Condition: *c}
	short.Findings = nil
	all := OfDatabase(c)
	for _, f := range all {
		short.Labels = append(short.Labels, labelOf(f))
	}
	for kept := min(len(c.Warnings), len(short.Labels)); ; {
		report, _ := json.Marshal(short) // strings and integers cannot fail
		switch step := slices.IndexFunc(short.Labels, func(l label) bool { return l.Next != "" }); {
		case len(report) <= limit:
			return report
		case short.Settings != nil && short.Settings.OwnRules != nil:
			short.Settings = &api.SettingsState{Digest: c.Settings.Digest, Unused: c.Settings.Unused}
		case step >= 0:
			short.Labels[step].Next = ""
		case kept > 0:
			kept--
			short.Labels = append(short.Labels[:kept], labelOf(omitted(all[kept:])))
			short.Warnings = append(c.Warnings[:kept:kept],
				fmt.Sprintf("see the status of that node for %d more", len(c.Warnings)-kept))
		case short.Settings != nil && len(short.Settings.Unused) > 0 && short.Settings.Unused["*"] == "":
			short.Settings = &api.SettingsState{Digest: c.Settings.Digest, Unused: map[string]string{"*": "see its status"}}
		case len(short.FaultCode) > max(len(short.Fault), len(short.StreamReason)):
			short.FaultCode = ""
		case len(short.StreamReason) > len(short.Fault):
			short.StreamReason = strings.ToValidUTF8(short.StreamReason[:len(short.StreamReason)*3/4], "") + "…"
		default:
			short.Fault = strings.ToValidUTF8(short.Fault[:len(short.Fault)*3/4], "") + "…"
		}
	}
}

// Unpack decodes what Pack or an earlier release has encoded. It returns nil for anything else.
func Unpack(report string) *api.Condition {
	var p packet
	if json.Unmarshal([]byte(report), &p) != nil {
		return nil
	}
	var given []Finding
	if len(p.Labels) == len(p.Warnings) {
		for i, l := range p.Labels {
			given = append(given, Finding{Code: l.Code, Severity: l.Severity, Text: p.Warnings[i], Next: l.Next})
		}
	}
	p.Findings = Complete(given, DatabaseWarning, protocol.NoNode)
	return &p.Condition
}
