package metrics

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/apiview"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestMetricsOfASecondSite(t *testing.T) {
	const near, far = time.Second / 2, 31 * time.Second
	known := []core.Replica{{Node: 4, Loss: new(near), Behind: near}, {Node: 5, Loss: new(far), Behind: far},
		{Node: 6, Cut: true}, {Node: 7, Behind: far}}
	var values []float64
	for _, sample := range replicaMetrics(apiview.Replicas(known)) {
		values = append(values, sample.Value)
	}
	if want := []float64{1, 0.5, 1, 31, 0, math.Inf(1), 1, math.Inf(1)}; !slices.Equal(values, want) {
		t.Errorf("the metrics are %v, want %v", values, want)
	}
}

// Two samples with the same labels, or a label that is no UTF-8, would fail a scrape.
func TestFindingsAreCounted(t *testing.T) {
	down := protocol.Finding{Code: "database_down", Severity: protocol.SeverityWarning}
	text, err := Text(findingMetrics([]protocol.Finding{down, {Code: down.Code, Severity: protocol.SeverityCritical}, down,
		{Code: "a\"\xff", Severity: protocol.SeverityInfo}}))
	const want = ` gauge
aiondb_ha_findings{code="database_down",severity="warning"} 2
aiondb_ha_findings{code="database_down",severity="critical"} 1
aiondb_ha_findings{code="a\"?",severity="info"} 1
`
	if err != nil || !strings.HasSuffix(string(text), want) {
		t.Errorf("%s%v", text, err)
	}
}

func TestAgeOfTheLastBackup(t *testing.T) {
	age := func(at time.Time) float64 { return archiveMetrics(&protocol.ArchiveState{LastBackup: at})[0].Value }
	if none, old := age(time.Time{}), age(time.Now().Add(-time.Hour)); !math.IsInf(none, 1) || math.Round(old/3600) != 1 {
		t.Errorf("%v without a backup, and %v after an hour", none, old)
	}
}
