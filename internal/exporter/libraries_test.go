package exporter

import (
	"net/http"
	"testing"
	"time"

	gometrics "github.com/hashicorp/go-metrics"

	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
)

func TestLibraries(t *testing.T) {
	libraries = newSink()
	if err := CollectLibraries(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(gometrics.Shutdown)
	gometrics.IncrCounter([]string{"raft", "apply"}, 2)
	gometrics.IncrCounter([]string{"raft", "apply"}, 3)
	gometrics.SetGauge([]string{"memberlist", "health", "score"}, 4)
	gometrics.SetGauge([]string{"memberlist", "health", "score"}, 1)
	gometrics.AddSample([]string{"raft", "leader", "lastContact"}, 500)
	gometrics.AddSample([]string{"raft", "jsonl", "logsPerBatch"}, 7)
	peer := []gometrics.Label{{Name: "peer_id", Value: "2"}}
	gometrics.MeasureSinceWithLabels([]string{"raft", "replication", "heartbeat"}, time.Now().Add(-time.Hour), peer)

	gometrics.IncrCounter([]string{"raft", "apply"}, -1)
	libraries.AddSample([]string{"timer", "raft", "commitTime"}, 0.5)
	libraries.AddSample([]string{"timer", "raft", "jsonl", "storeLogs"}, 0.25)

	closedNode{Node: fakenode.New()}.serves(t, http.StatusOK,
		"aiondb_ha_raft_commit_time_seconds_sum 0.5\n", "aiondb_ha_log_sync_duration_seconds_sum 0.25\n",
		`aiondb_ha_commit_duration_seconds_bucket{le="0.256"} 0`, `aiondb_ha_commit_duration_seconds_bucket{le="0.512"} 1`,
		"# TYPE aiondb_ha_raft_apply_total counter\naiondb_ha_raft_apply_total 5\n",
		"# HELP aiondb_ha_memberlist_health_score The metric memberlist.health.score of a library.\n"+
			"# TYPE aiondb_ha_memberlist_health_score gauge\naiondb_ha_memberlist_health_score 1\n",
		"aiondb_ha_raft_leader_last_contact_seconds_sum 0.5\naiondb_ha_raft_leader_last_contact_seconds_count 1\n",
		"# TYPE aiondb_ha_raft_jsonl_logs_per_batch summary\naiondb_ha_raft_jsonl_logs_per_batch_sum 7\n",
		`aiondb_ha_raft_replication_heartbeat_seconds_sum{peer_id="2"} 360`, // an hour in seconds
	)
	key := []string{"counter", "raft", "apply"}
	if n := testing.AllocsPerRun(100, func() { libraries.IncrCounter(key, 1) }); n > 0 {
		t.Errorf("an update allocates %v times", n)
	}
}
