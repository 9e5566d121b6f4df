package primary

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

func TestSlotThatANewPrimaryLacksIsLost(t *testing.T) {
	home, now := &process.Home{Dir: t.TempDir(), Log: hclog.NewNullLogger()}, time.Now()
	var l losses
	expect := func(after string, lost ...string) {
		t.Helper()
		got := l.warnings(now)
		if len(got) != len(lost) {
			t.Fatalf("after %s: %v, want warnings of %q", after, got, lost)
		}
		for i, name := range lost {
			if !strings.Contains(got[i].Text, "slot "+name+" ") {
				t.Errorf("after %s: %v, want warnings of %q", after, got, lost)
			}
		}
	}
	l.observe(home, 1, []string{"c", "a", "dropped", "b"}, now)
	l.observe(home, 1, []string{"c", "a", "b"}, now)
	expect("the operator's drop")

	l = losses{} // the node restarts
	l.observe(home, 2, []string{"c"}, now)
	expect("a failover", "a", "b")
	l.observe(home, 3, []string{"b", "c"}, now)
	expect("a slot was created again", "a")
	now = now.Add(lostFor)
	expect("a long time")
}
