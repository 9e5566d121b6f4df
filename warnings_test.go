package ha

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/gossip"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The guide explains every warning, and no other.
func TestGuideExplainsWarnings(t *testing.T) {
	_, table, _ := strings.Cut(readFile(t, "docs/runbooks/findings.md"), "\n| warning |")
	table, _, _ = strings.Cut(table, "\n\n")
	var explained, all []string
	for _, row := range regexp.MustCompile(`(?m)^\| ([^|]*[^|-]) \|`).FindAllStringSubmatch(table, -1) {
		explained = append(explained, row[1])
	}
	for _, w := range warnings {
		all = append(all, w.rows...)
	}
	slices.Sort(explained)
	slices.Sort(all)
	if !slices.Equal(explained, all) {
		t.Errorf("the table in docs/runbooks/findings.md has the warnings\n%s\nand the code has\n%s",
			strings.Join(explained, "\n"), strings.Join(all, "\n"))
	}
}

// The texts begin as their rows say.
func TestWarningsBeginLikeTheirRows(t *testing.T) {
	var rows []string
	for _, w := range warnings {
		for _, row := range w.rows {
			rows = append(rows, strings.ReplaceAll(regexp.QuoteMeta(row), "…", ".+"))
		}
	}
	known := regexp.MustCompile("^(" + strings.Join(rows, "|") + ")")
	texts := slices.Concat(lostWarnings(api.Quorum{}, []protocol.NodeID{2}),
		credentialWarnings(CredentialStatus{Fault: "f"}),
		ruleWarnings(Status{Quorum: api.Quorum{Voters: 3, Needed: 4},
			Rules: Rules{Pause: &api.Mark{}, WriteSet: &api.WriteSet{}}}),
		some(listDiffers(3, []protocol.NodeID{1, 2}, nil)), some(settingsDiffer(Config{}, fsm.Timing{CheckTimeout: 1})))
	if len(texts) != 7 {
		t.Errorf("%d texts: %q", len(texts), texts)
	}
	for _, text := range texts {
		if !known.MatchString(text) {
			t.Errorf("no row has the text %q", text)
		}
	}
}

func TestLostWarnings(t *testing.T) {
	quorum := api.Quorum{Voters: 3, Needed: 2}
	got := append(lostWarnings(quorum, []protocol.NodeID{2}), lostWarnings(quorum, []protocol.NodeID{1, 2})...)
	const none = ": too few voters are left to replace it: restore a lost directory, or see `aiondb-ha help recover`"
	if want := []string{"node 2 has lost its state directory: run `aiondb-ha node replace 2`",
		"node 1 has lost its state directory" + none, "node 2 has lost its state directory" + none,
	}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestCredentialWarnings(t *testing.T) {
	const unusable = "the new secrets or certificates are unusable, the old ones stay in use: "
	got := credentialWarnings(CredentialStatus{Fault: "f", Certificate: &api.CertificateStatus{Warning: "w"},
		APICertificate: &api.APICertificateStatus{Warning: "v"}})
	got = append(got, credentialWarnings(CredentialStatus{APICertificate: &api.APICertificateStatus{Fault: "g"}})...)
	got = append(got, credentialWarnings(CredentialStatus{Certificate: &api.CertificateStatus{}})...)
	if want := []string{unusable + "f", "w", "v", unusable + "g"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestResignationWarning(t *testing.T) {
	resigned := core.Readiness{Resigned: []time.Duration{time.Minute}}
	primary := func(cannotCommit bool) core.Readiness {
		return core.Readiness{Heartbeat: protocol.Heartbeat{NodeID: 3, Role: protocol.RolePrimary},
			Database: &failover.Condition{CannotCommit: cannotCommit}}
	}
	got := resignationWarning([]core.Readiness{resigned, resigned, primary(true)})
	if !strings.HasPrefix(got, "the primary will not resign") || !strings.Contains(got, "stop node 3") {
		t.Errorf("at the limit: %q", got)
	}
	for _, voters := range [][]core.Readiness{{resigned, {}, primary(true)}, {resigned, resigned, primary(false)}} {
		if got := resignationWarning(voters); got != "" {
			t.Errorf("%+v: %q", voters, got)
		}
	}
}

func TestGossipWarnings(t *testing.T) {
	now := time.Now()
	long := now.Add(-time.Minute)
	report := func(id protocol.NodeID, since time.Time) core.Readiness {
		return core.Readiness{Heartbeat: protocol.Heartbeat{NodeID: id}, At: now, Since: since}
	}
	got := gossipWarnings(now, []protocol.NodeID{1, 2, 3, 4, 5, 6}, []gossip.Member{
		{NodeID: 1, Local: true, Alive: true},
		{NodeID: 2, Alive: true, Reported: now},
		{NodeID: 3, Alive: true, Reported: long},
		{NodeID: 4, Alive: true, Reported: long}, // has just restarted
		{NodeID: 5, Seen: long},
		{NodeID: 6, Seen: now},
		{NodeID: 7, Seen: long}, // no voter
	}, []core.Readiness{report(1, long), report(2, long), report(3, long), report(4, now)})
	if len(got) != 2 || !strings.HasPrefix(got[0], "node 5 does not answer") ||
		!strings.HasPrefix(got[1], "no UDP packet arrives from node 3, although") {
		t.Errorf("%q", got)
	}
}

func TestRestartRiskOfANodeWithoutAVote(t *testing.T) {
	s := survey{readiness: []core.Readiness{{Heartbeat: protocol.Heartbeat{NodeID: 4},
		Fitness: core.Fitness{Restart: "x"}}}}
	s.NodeID, s.Primary = 4, 1
	for id := protocol.NodeID(1); id <= 4; id++ {
		s.nodes = append(s.nodes, NodeInfo{NodeID: id, Voter: id != 4, Alive: true})
	}
	if risk, _ := restartRisk(s); risk != "node 4 would not come back: x" {
		t.Errorf("the risk is %q", risk)
	}
}

func TestReadinessOfOthersShowsInStatus(t *testing.T) {
	now := time.Now()
	valid := api.CertificateStatus{NotAfter: now.Add(time.Hour), CAExpires: now.Add(time.Hour)}
	expired, orphaned := valid, valid
	expired.NotAfter, orphaned.CAExpires = now, now
	restart := func(c api.CertificateStatus) core.Fitness {
		return core.Fitness{Restart: restartFault(CredentialStatus{Certificate: &c}, now)}
	}
	for _, c := range []struct {
		core.Readiness
		warning, risk string
	}{
		{core.Readiness{Fitness: restart(valid)}, "", ""},
		{core.Readiness{Fitness: restart(expired)}, "", "node 2 would not come back: its certificate has expired"},
		{core.Readiness{Fitness: restart(orphaned)}, "", "node 2 would not come back: the certificate of its CA"},
		{core.Readiness{Fitness: core.Fitness{Storage: "full"}}, "node 2 warns: full", "node 2 stores no entries: full"},
		{core.Readiness{Fitness: core.Fitness{Warnings: []string{"w"}}}, "node 2 warns: w", ""},
		{core.Readiness{Behind: 9}, "node 2 is 9 entries behind", "node 2 is 9 entries behind"},
		{core.Readiness{Heartbeat: protocol.Heartbeat{Role: protocol.RolePrimary}}, "", "node 2 has not answered since"},
	} {
		c.Heartbeat.NodeID = 2
		voters := []core.Readiness{c.Readiness}
		for got, want := range map[*string]string{new(reportedRisk(c.Readiness, 1)): c.risk,
			new(strings.Join(reportedWarnings(1, voters, nil), "")): c.warning} {
			if !strings.HasPrefix(*got, want) || want == "" && *got != "" {
				t.Errorf("%q, want %q", *got, want)
			}
		}
		if got := strings.Join(reportedWarnings(1, voters, []protocol.NodeID{2}), ""); strings.Contains(got, "behind") {
			t.Errorf("a node without its state directory is said to be slow: %s", got)
		}
	}
}
