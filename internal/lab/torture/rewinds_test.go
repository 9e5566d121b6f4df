package torture

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// No write is acknowledged from the first second to the tenth. Only a rewind that every quorum waits for shortens
// that outage, and only by its own length.
func TestOnlyANecessaryRewindIsExcused(t *testing.T) {
	began := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	down := []Disruption{{Kind: Down, Node: 2, From: sec, To: 20 * sec}}
	brief := []Disruption{{Kind: Down, Node: 2, From: sec, To: 3 * sec}}
	for name, c := range map[string]struct {
		disruptions []Disruption
		// The logs of nodes 1 and 2, a letter each second: it finds the (p)rimary, a rewind (b)egins or (e)nds.
		log, other      string
		outage, excused time.Duration
	}{
		"no rewind":                    {down, "", "", 9 * sec, 0},
		"the quorum needs the node":    {down, "  b    e", "", 4 * sec, 5 * sec},
		"the waits around it add up":   {down, " p   be", "", 8 * sec, sec},
		"the others are a quorum":      {nil, " pb    e", " p", 9 * sec, 0},
		"the other node returns":       {brief, "  b    e", "", 8 * sec, sec},
		"the other node needs one too": {nil, " p b  e", " p   b   e", 6 * sec, 3 * sec},
		"or only for a later primary":  {nil, " p b  e", " p     pbe", 9 * sec, 0},
		"the rewind never ends":        {down, "  b", "", 9 * sec, 0},
		"the first attempt has failed": {down, "  b   be", "", 8 * sec, sec},
		"it is in another gap":         {down, "           be", "", 9 * sec, sec},
	} {
		var rewinds []rewind
		for i, letters := range []string{c.log, c.other} {
			var log strings.Builder
			for at, letter := range letters {
				fmt.Fprintf(&log, "%s [INFO]  aiondb-ha%s\n", began.Add(time.Duration(at)*sec).Format(logTime),
					map[rune]string{'p': primaryFound, 'b': rewindBegins, 'e': rewindEnds}[letter])
			}
			rewinds = append(rewinds, rewindsIn(log.String(), protocol.NodeID(i+1), began)...)
		}
		voters := []electorate{firstVoters(3)}
		h := localcluster.History{Usable: usable(c.disruptions, voters, 0, 15*sec),
			WithoutData: withoutData(c.disruptions, rewinds, voters)}
		for _, at := range []time.Duration{1, 10, 11, 12, 13, 14} {
			h.Ops = append(h.Ops, ack(fmt.Sprint("once/", at), 1, at*sec))
		}
		f := localcluster.Judge(h, sec)
		if f.Outage != c.outage || f.WithoutData != c.excused || (len(f.Violations()) > 0) != (c.outage > f.MaxGap) {
			t.Errorf("%s: an outage of %v and %v without data, want %v and %v; violations %q", name, f.Outage,
				f.WithoutData, c.outage, c.excused, f.Violations())
		}
	}
}

// A quorum may have waited for the rewind of a node that a later step has replaced.
func TestRewindOfAFormerNodeCounts(t *testing.T) {
	cluster, err := localcluster.New(localcluster.Config{Nodes: 3})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cluster.Shutdown(false) })
	began := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	log := began.Add(sec).Format(logTime) + " " + rewindBegins + "\n" + began.Add(5*sec).Format(logTime) + " " + rewindEnds
	for _, n := range cluster.Nodes() {
		if err := os.WriteFile(n.LogPath, []byte(log), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cluster.Leave(2)
	if found := rewindsOf(cluster, began); len(found) != 3 || found[1].node != 2 || found[1].To != 5*sec {
		t.Errorf("the rewinds are %+v, want one of each node", found)
	}
}

func TestSlowRewindIsAViolation(t *testing.T) {
	for took, allowed := range map[time.Duration]bool{10 * sec: true, 11 * sec: false} {
		h := localcluster.History{Usable: []localcluster.Interval{{To: took + 2*sec}},
			WithoutData: []localcluster.Interval{{From: sec, To: sec + took}},
			Ops:         []localcluster.Op{ack("once/1", 1, sec), ack("once/2", 1, took+2*sec)}}
		if found := localcluster.Judge(h, sec).Violations(); (len(found) == 0) != allowed {
			t.Errorf("a rewind of %v: violations %q", took, found)
		}
	}
}

func TestTheEngineLogsItsRewinds(t *testing.T) {
	source, err := os.ReadFile("../../../postgres/internal/replica/steps.go")
	for _, text := range []string{rewindBegins, rewindEnds} {
		if !strings.Contains(string(source), `Info("`+strings.TrimPrefix(text, ": ")) {
			t.Errorf("the engine does not log %q: %v", text, err)
		}
	}
}
