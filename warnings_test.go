package ha

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The guide explains every warning, and no other.
func TestGuideExplainsWarnings(t *testing.T) {
	_, table, _ := strings.Cut(readFile(t, "docs/warnings.md"), "\n| warning |")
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
		t.Errorf("the table in docs/warnings.md has the warnings\n%s\nand the code has\n%s",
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
