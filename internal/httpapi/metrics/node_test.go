package metrics

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/apiview"
	"github.com/aiondb/aiondb-ha/internal/core"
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
