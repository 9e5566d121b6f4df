package apiview

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/gossip"
	"github.com/aiondb/aiondb-ha/internal/pace"
)

func TestOldReportDoesNotCount(t *testing.T) {
	m := gossip.Member{Alive: true, Reported: time.Now(), Report: "{}"}
	if ReportedCondition(m, m.Reported) == nil || ReportedCondition(m, m.Reported.Add(2*pace.Patience)) != nil {
		t.Error("the age of a report does not decide")
	}
}
