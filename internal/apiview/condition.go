package apiview

import (
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/gossip"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Condition returns a copy of the condition of a database, or nil for nil.
func Condition(c *failover.Condition) *api.Condition {
	if c == nil {
		return nil
	}
	var settings *api.SettingsState
	if s := c.Settings; s != nil {
		settings = &api.SettingsState{Digest: api.SettingsDigest(s.Values), Unused: maps.Clone(s.Unused),
			OwnRules: slices.Clone(s.OwnRules)}
	}
	archive := c.Archive
	if archive != nil {
		archive = new(*archive)
	}
	return &api.Condition{Settings: settings, Serving: c.Fault == "", Fault: c.Fault, ReplayLag: c.ReplayLag,
		Warnings: slices.Clone(c.Warnings), Copy: (*api.CopyProgress)(c.Copy), Stream: c.Stream,
		StreamReason: c.StreamReason, Version: c.Version, Findings: slices.Clone(c.Findings), FaultCode: c.FaultCode,
		Archive: archive}
}

// ReportedCondition returns the condition that a member has reported lately, or nil.
func ReportedCondition(m gossip.Member, now time.Time) *api.Condition {
	if !m.Alive || now.Sub(m.Reported) > pace.Patience {
		return nil
	}
	return findings.Unpack(m.Report)
}

// Streams returns the ways of the replicas that have reported one.
func Streams(nodes []api.NodeInfo) (all []api.Stream) {
	for _, n := range nodes {
		if c := n.Condition; c != nil && c.Stream != "" {
			all = append(all, api.Stream{NodeID: n.NodeID, Way: c.Stream, Reason: c.StreamReason})
		}
	}
	return all
}

// Archive returns what the primary has reported of its archive, or nil.
func Archive(nodes []api.NodeInfo) *protocol.ArchiveState {
	for _, n := range nodes {
		if n.Primary && n.Condition != nil {
			return n.Condition.Archive
		}
	}
	return nil
}
