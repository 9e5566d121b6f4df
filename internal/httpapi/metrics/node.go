package metrics

import (
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Observed is what a node knows at the time of a scrape.
type Observed struct {
	Status api.Status
	Nodes  []api.NodeInfo
	Port   transport.Stats
	Tally  failover.Tally

	Primary            bool // it may acknowledge writes
	Witness            bool
	DiskSlow, DiskFull bool // the disk of the state directory
	LeaseSeconds       float64
	LeaderSilence      time.Duration
}

// Samples returns the metrics of the node.
func (o Observed) Samples() []Sample {
	s, port := o.Status, o.Port
	var samples []Sample
	add := func(kind, name, help string, value float64) {
		samples = append(samples, Sample{Name: "aiondb_ha_" + name, Help: help, Type: kind, Value: value})
	}
	gauge := func(name, help string, value float64) { add("gauge", name, help, value) }
	count := func(name, help string, value uint64) { add("counter", name, help, float64(value)) }
	flag := func(name, help string, on bool) {
		value := 0.0
		if on {
			value = 1
		}
		gauge(name, help+" (1 or 0).", value)
	}

	flag("primary", "This node is primary and may acknowledge writes", o.Primary)
	gauge("lease_remaining_seconds", "Time for which this node may still acknowledge writes if nothing extends its lease.",
		o.LeaseSeconds)
	flag("leader", "This node is the Raft leader", s.Leader == s.NodeID)
	gauge("epoch", "Epoch of the current primary.", float64(s.Epoch))
	gauge("floor", "Highest epoch that this node has promised to respect.", float64(s.Floor))
	gauge("raft_term", "Raft term.", float64(s.Term))
	gauge("wal_timeline", "Timeline of the last record in this node's WAL.", float64(s.Position.Timeline))
	gauge("wal_lsn", "Flushed LSN of this node's WAL.", float64(s.Position.LSN))
	gauge("applied_index", "Revision of the last applied command.", float64(s.AppliedIndex))
	gauge("last_contact_seconds", "Time since the last contact with the leader, negative if there was none.",
		float64(s.LastContactMS)/1000)
	gauge("last_contact_ms", "Deprecated: use aiondb_ha_last_contact_seconds.", float64(s.LastContactMS))
	gauge("voters", "Voters of the cluster.", float64(s.Quorum.Voters))
	gauge("voters_reachable", "Voters that are alive according to gossip and have their state directory.",
		float64(s.Quorum.Reachable))
	gauge("voters_serving", "Reachable voters whose database serves, and witnesses.", float64(o.servingVoters()))
	flag("blocked", "There is no primary as far as this node knows; the status has the reason", s.Blocked != "")
	gauge("warnings", "Warnings in the status of this node.", float64(len(s.Warnings)))
	flag("halted", "This node has stopped applying commands", s.Halted != "")
	gauge("uptime_seconds", "Seconds since the node was started.", float64(s.UptimeMS)/1000)

	flag("paused", "An operator has paused failover", s.Rules.Pause != nil)
	flag("moving", "A move of the cluster is ordered, and not done", s.Move != nil)
	flag("maintenance", "An operator keeps this node from becoming primary",
		slices.ContainsFunc(s.Rules.Maintenance, func(m api.NodeMark) bool { return m.NodeID == s.NodeID }))
	flag("witness", "This node is a voter without data", o.Witness)
	gauge("cool_down_seconds", "Seconds for which other nodes are preferred as primary.",
		max(0, time.Until(s.CoolDownUntil).Seconds()))

	gauge("fsync_p99_seconds", "99th percentile of recent log writes, including fsync.", float64(s.FsyncUS)/1e6)
	flag("disk_too_slow", "That takes more than a fifth of the health check timeout", o.DiskSlow)
	gauge("health_check_timeout_seconds", "Silence of the leader after which the cluster replaces it.",
		float64(s.Timing.HealthCheckTimeoutMS)/1e3)
	gauge("leader_silence_seconds", "Longest recent silence of a leader that was not replaced.",
		o.LeaderSilence.Seconds())
	gauge("state_dir_bytes", "Size of the state directory.", float64(s.Disk.UsedBytes))
	gauge("state_dir_limit_bytes", "Size that the state directory should stay below.", float64(s.Disk.LimitBytes))
	flag("disk_full", "Nothing more can be written to the disk of the state directory", o.DiskFull)
	count("connections_accepted_total", "Authenticated connections to the HA port.", port.Accepted)
	count("connections_rejected_total", "Connections to the HA port that were closed before they were authenticated.",
		port.Rejected)
	gauge("connections_open", "Open connections of the HA port, in both directions.", float64(port.Open))
	count("gossip_packets_dropped_total", "Gossip packets dropped because the queue was full.", port.PacketsDropped)
	count("gossip_packets_foreign_total", "Packets to the HA port that no gossip key decrypts.", port.PacketsForeign)

	gauge("secrets_accepted", "Accepted cluster secrets; more than one only during a rotation.",
		float64(len(s.Credentials.Secrets)))
	flag("credentials_fault", "Newer secrets or certificates cannot be used", s.Credentials.Fault != "")
	if cert := s.Credentials.Certificate; cert != nil {
		gauge("certificate_expires_seconds", "Seconds until this node's certificate expires, negative afterwards.",
			float64(cert.ExpiresS))
		gauge("certificate_ca_expires_seconds", "Seconds until the last certificate of the CA expires.",
			time.Until(cert.CAExpires).Seconds())
	}
	if cert := s.Credentials.APICertificate; cert != nil {
		gauge("api_certificate_expires_seconds", "Seconds until the API's certificate expires, negative afterwards.",
			float64(cert.ExpiresS))
		flag("api_certificate_fault", "A newer certificate of the API cannot be used", cert.Fault != "")
	}
	return slices.Concat(samples, conditionMetrics(s.Condition), archiveMetrics(s.Archive), replicaMetrics(s.Replicas),
		o.failoverMetrics(), findingMetrics(s.Findings))
}

// servingVoters counts the voters that a failover or a write can rely on.
func (o Observed) servingVoters() (count int) {
	for _, n := range o.Nodes {
		if n.Voter && n.Alive && (n.Condition == nil || n.Condition.Serving) {
			count++
		}
	}
	return min(count, o.Status.Quorum.Reachable)
}

// findingMetrics counts the findings by code and severity.
func findingMetrics(all []protocol.Finding) (samples []Sample) {
	for _, f := range all {
		// An embedder chooses its codes, and one invalid label would fail the whole scrape.
		labels := map[string]string{"code": strings.ToValidUTF8(f.Code, "?"), "severity": string(f.Severity)}
		if i := slices.IndexFunc(samples, func(s Sample) bool { return maps.Equal(s.Labels, labels) }); i >= 0 {
			samples[i].Value++
			continue
		}
		samples = append(samples, Sample{Name: "aiondb_ha_findings", Type: "gauge", Labels: labels, Value: 1,
			Help: "Findings in the status of this node; absent without any."})
	}
	return samples
}

// replicaMetrics returns the metrics of the members without a vote. An unknown loss is infinite, so that it raises the
// same alert as a large one.
func replicaMetrics(all []api.Replica) (samples []Sample) {
	for _, r := range all {
		connected, loss := 0.0, math.Inf(1)
		if r.Connected {
			connected = 1
		}
		if r.LossMS != nil {
			loss = float64(*r.LossMS) / 1e3
		}
		node := map[string]string{"node": r.NodeID.String()}
		samples = append(samples,
			Sample{Name: "aiondb_ha_replica_connected", Type: "gauge", Labels: node, Value: connected,
				Help: "The non-voter is not cut off (1 or 0)."},
			Sample{Name: "aiondb_ha_replica_loss_seconds", Type: "gauge", Labels: node, Value: loss,
				Help: "Seconds of commits that the non-voter lacks at most, +Inf if unknown."})
	}
	return samples
}

// failoverMetrics returns the metrics with labels: those by node, by cause and by step.
func (o Observed) failoverMetrics() (samples []Sample) {
	add := func(s Sample, label, value string) {
		s.Name, s.Labels = "aiondb_ha_"+s.Name, map[string]string{label: value}
		samples = append(samples, s)
	}
	add(Sample{Name: "build_info", Type: "gauge", Help: "The version of this node, with the value 1.", Value: 1},
		"version", o.Status.Version)
	for _, n := range o.Nodes {
		node := n.NodeID.String()
		up := 0.0
		if n.Alive {
			up = 1
		}
		add(Sample{Name: "node_alive", Type: "gauge", Help: "Gossip finds the node alive (1 or 0).", Value: up},
			"node", node)
		if n.Lag != nil {
			add(Sample{Name: "node_lag_lsns", Type: "gauge", Value: float64(*n.Lag),
				Help: "LSNs that the node is behind the primary."}, "node", node)
		}
		if n.RTTUS > 0 {
			add(Sample{Name: "node_round_trip_seconds", Type: "gauge", Value: float64(n.RTTUS) / 1e6,
				Help: "Round trip to the node."}, "node", node)
		}
	}
	for _, cause := range []string{failover.CauseSilence, failover.CauseHandover, failover.CauseElection} {
		add(Sample{Name: "failovers_total", Type: "counter", Value: float64(o.Tally.Failovers[cause]),
			Help: "Failovers in which this node became primary."}, "cause", cause)
	}
	for _, step := range slices.Sorted(maps.Keys(o.Tally.Steps)) {
		sum := o.Tally.Steps[step]
		add(Sample{Name: "failover_step_seconds", Type: "summary", Value: sum.SumMS / 1000, Count: sum.Count,
			Help: "Duration of the steps of these failovers, by the event that ends the step."}, "step", step)
	}
	return samples
}

// archiveMetrics returns the metrics of the primary's archive, if it has one.
func archiveMetrics(a *protocol.ArchiveState) []Sample {
	if a == nil {
		return nil
	}
	age := math.Inf(1) // so that no backup raises the same alert as an old one
	if !a.LastBackup.IsZero() {
		age = max(0, time.Since(a.LastBackup).Seconds())
	}
	return []Sample{
		{Name: "aiondb_ha_last_backup_age_seconds", Type: "gauge", Value: age,
			Help: "Age of the last base backup, +Inf if none is known."},
		{Name: "aiondb_ha_archive_lag_bytes", Type: "gauge", Value: float64(a.LagBytes),
			Help: "Size of the complete WAL files that the archive lacks."},
		{Name: "aiondb_ha_archive_lag_seconds", Type: "gauge", Value: a.LagSeconds,
			Help: "How long the first WAL file that the archive lacks has waited."},
	}
}

// conditionMetrics returns the metrics of this node's database. A witness has none.
func conditionMetrics(c *api.Condition) []Sample {
	if c == nil {
		return nil
	}
	gauge := func(name, help string, value float64) Sample {
		return Sample{Name: "aiondb_ha_database_" + name, Type: "gauge", Help: help, Value: value}
	}
	serving, progress := 0.0, api.CopyProgress{}
	if c.Serving {
		serving = 1
	}
	if c.Copy != nil {
		progress = *c.Copy
	}
	return []Sample{
		gauge("serving", "Clients can use this node's database in its role (1 or 0).", serving),
		gauge("replay_lag_lsns", "LSNs that the database has stored and queries cannot see yet.", float64(c.ReplayLag)),
		gauge("copy_done_bytes", "Bytes that the running copy of the database has received.", float64(progress.DoneBytes)),
		gauge("copy_total_bytes", "Estimated size of the running copy, 0 without one.", float64(progress.TotalBytes)),
	}
}
