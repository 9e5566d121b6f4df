package torture

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

// No write is acknowledged from the first second to the tenth. Only a rewind that every quorum waits for shortens
// that outage, and only by its own length.
func TestOnlyANecessaryRewindIsExcused(t *testing.T) {
	began := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	down := []Disruption{{Kind: Down, Node: 2, From: sec, To: 20 * sec}}
	brief := []Disruption{{Kind: Down, Node: 2, From: sec, To: 3 * sec}}
	for name, c := range map[string]struct {
		disruptions     []Disruption
		log             string // of node 1, a letter each second: a rewind (b)egins or (e)nds
		outage, excused time.Duration
	}{
		"no rewind":                    {down, "", 9 * sec, 0},
		"the quorum needs the node":    {down, "  b    e", 4 * sec, 5 * sec},
		"the waits around it add up":   {down, "     be", 8 * sec, sec},
		"the others are a quorum":      {nil, "  b    e", 9 * sec, 0},
		"the other node returns":       {brief, "  b    e", 8 * sec, sec},
		"the rewind never ends":        {down, "  b", 9 * sec, 0},
		"the first attempt has failed": {down, "  b   be", 8 * sec, sec},
		"it is in another gap":         {down, "           be", 9 * sec, sec},
	} {
		var log strings.Builder
		for i, letter := range c.log {
			fmt.Fprintf(&log, "%s [INFO]  aiondb-ha.postgres%s\n", began.Add(time.Duration(i)*sec).Format(logTime),
				map[rune]string{'b': rewindBegins, 'e': rewindEnds}[letter])
		}
		voters := []electorate{firstVoters(3)}
		h := localcluster.History{Usable: usable(c.disruptions, voters, 0, 15*sec)}
		h.WithoutData = withoutData(c.disruptions, rewindsIn(log.String(), 1, began), voters, h.Usable)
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

func TestTheEngineLogsItsRewinds(t *testing.T) {
	source, err := os.ReadFile("../../../postgres/steps.go")
	for _, text := range []string{rewindBegins, rewindEnds} {
		if !strings.Contains(string(source), `Info("`+strings.TrimPrefix(text, ": ")) {
			t.Errorf("the engine does not log %q: %v", text, err)
		}
	}
}
