package findings

import (
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Received returns the findings that another node has sent. A release without codes sends only texts, and these get
// the codes that their beginnings have.
func Received(sent []Finding, node protocol.NodeID, texts ...string) []Finding {
	if len(sent) > 0 {
		return sent
	}
	var all []Finding
	for _, text := range texts {
		code := NodeWarning
		for _, k := range kinds {
			if slices.ContainsFunc(k.begins, func(pattern string) bool { return beginsLike(text, pattern) }) {
				code = k.code
				break
			}
		}
		all = append(all, Each(code, node, text)...)
	}
	return all
}

// beginsLike reports whether a text begins like a pattern of kind.begins. It ignores what follows the first colon,
// because that may quote another warning.
func beginsLike(text, pattern string) bool {
	rest, _, _ := strings.Cut(text, ": ")
	parts := strings.Split(pattern, "…")
	rest, matches := strings.CutPrefix(rest, parts[0])
	for i := 1; matches && i < len(parts); i++ {
		_, rest, matches = strings.Cut(rest, parts[i])
	}
	return matches
}

// OfDatabase returns the findings in the condition of a database, which may come from a release without codes.
func OfDatabase(c *api.Condition) (all []Finding) {
	if len(c.Findings) > 0 {
		return c.Findings
	}
	for _, text := range c.Warnings {
		code := DatabaseWarning
		if strings.Contains(text, "aiondb-ha postgres restart") {
			code = DatabaseUpdated
		}
		all = append(all, New(code, protocol.NoNode, text))
	}
	return all
}

// JudgeAlone is Judge without the answers of the other nodes, for a status that may come from a release without codes.
func JudgeAlone(s api.Status, nodes []api.NodeInfo) Verdict {
	if len(s.Findings) == 0 {
		blocked := Snapshot{Status: s}.blocked()
		s.Findings = slices.Concat(Each(NodeHalted, s.NodeID, s.Halted), Each(blocked.Code, blocked.Node, s.Blocked),
			Received(nil, protocol.NoNode, s.Warnings...))
		// Those lack their nodes, and Judge finds the silent ones itself.
		s.Findings = slices.DeleteFunc(s.Findings, func(f Finding) bool { return f.Code == NodeDown })
	}
	answers := map[protocol.NodeID][]Finding{}
	for _, n := range nodes {
		answers[n.NodeID] = nil
	}
	answers[s.NodeID] = s.Findings
	return Judge(s, nodes, answers)
}
