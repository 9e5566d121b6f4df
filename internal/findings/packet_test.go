package findings

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/findings/codes"
)

const packetLen = 1200

func condition(warnings []string, coded ...Finding) *api.Condition {
	all := Merge(warnings, coded)
	return &api.Condition{Serving: true, Warnings: Texts(all), Findings: all}
}

//test:long
func TestLongConditionFitsAReport(t *testing.T) {
	long := condition(slices.Repeat([]string{"w"}, 499), Finding{Code: "c", Text: "t", Severity: critical, Next: "n"})
	long.Fault, long.FaultCode = strings.Repeat("é<", 5000), strings.Repeat("c", packetLen)
	report := Pack(long, packetLen)
	got := Unpack(string(report))
	if len(report) > packetLen || got == nil || !strings.HasPrefix(got.Fault, "é<é<") ||
		!strings.HasSuffix(got.Findings[0].Text, "500 more") || long.Warnings[0] != "w" ||
		got.Findings[0].Code != FindingsOmitted || got.Findings[0].Severity != critical {
		t.Errorf("the report is %s", report)
	}
}

func TestPacketsPassBetweenReleases(t *testing.T) {
	const restart = "run: aiondb-ha postgres restart /d"
	sent := condition([]string{"a", restart}, Finding{Code: "y", Text: "b", Severity: "loud"}, Finding{Code: "no_text"},
		Finding{Code: "x", Text: "a", Severity: critical, Next: "n"})
	want := []Finding{{Code: "x", Text: "a", Severity: critical, Next: "n"}, New(DatabaseWarning, 0, restart),
		{Code: "y", Text: "b", Severity: warning}}
	report := Pack(sent, packetLen)
	if got := OfDatabase(Unpack(string(report))); !slices.Equal(got, want) {
		t.Errorf("%+v, want %+v", got, want)
	}
	var older struct{ Warnings []string }
	if err := json.Unmarshal(report, &older); err != nil || !slices.Equal(older.Warnings, Texts(want)) {
		t.Errorf("an older node reads %q: %v", older.Warnings, err)
	}
	if got := OfDatabase(Unpack(`{"warnings":["` + restart + `"]}`)); got[0].Code != DatabaseUpdated {
		t.Errorf("from an older node: %+v", got)
	}
}

func TestCodesOfAnEngineReachOtherNodes(t *testing.T) {
	twice := slices.Repeat(codes.Of(codes.PostgresRestartPending, "t"), 2)
	sent := condition(Texts(twice), twice...)
	sent.Serving, sent.Fault, sent.FaultCode = false, "no space", codes.DatabaseDiskFull
	if _, plain := Find(sent.Findings, DatabaseWarning); plain {
		t.Errorf("a repeated text has lost its code: %+v", sent.Findings)
	}
	got := Snapshot{Status: api.Status{Primary: 2},
		Nodes: []api.NodeInfo{{NodeID: 2, Condition: Unpack(string(Pack(sent, packetLen)))}}}.databases()
	if len(got) != 2 || got[0].Code != codes.DatabaseDiskFull || got[0].Severity != critical ||
		got[1].Code != codes.PostgresRestartPending || got[1].Severity != info || got[1].Next == "" {
		t.Errorf("%+v", got)
	}
}
