package primary

import (
	"testing"

	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestWhichForksHoldSlots(t *testing.T) {
	const step = custody.RecoveryEpochs
	for name, c := range map[string]struct {
		epochs []protocol.Epoch
		forced protocol.Epoch
		want   protocol.LSN
	}{
		"failovers":                  {[]protocol.Epoch{1, 2, 1 + step}, 0, 0},
		"a recovery":                 {[]protocol.Epoch{1, 2, 2 + step}, 0, protocol.MaxLSN},
		"a failover after it":        {[]protocol.Epoch{1, 2, 2 + step, 3 + step}, 0, 200},
		"two recoveries":             {[]protocol.Epoch{2, 2 + step, 2 + 2*step, 3 + 2*step}, 0, 200},
		"a forced failover":          {[]protocol.Epoch{1, 2, 3}, 2, protocol.MaxLSN},
		"it leaves a whole timeline": {[]protocol.Epoch{1, 2, 5}, 4, protocol.MaxLSN},
		"a failover after that":      {[]protocol.Epoch{1, 2, 3, 4}, 2, 200},
	} {
		var l protocol.Lineage
		for i, epoch := range c.epochs {
			l = append(l, protocol.Segment{Epoch: epoch, End: protocol.LSN(100 * (i + 1))})
		}
		if got := holdUpTo(l, c.forced); got != c.want {
			t.Errorf("%s: slots are held up to %d, want %d", name, got, c.want)
		}
	}
}

func TestCopyThatMissesTheDecision(t *testing.T) {
	held, old := []string{"s", "aiondb_ha_held:p", "0/30"}, []string{"s", "p", "0/10"}
	fresh, other := []string{"s", "p", "0/30"}, []string{"t", "p", "0/30"}
	for _, c := range []struct {
		own, original []string
		misses        bool
	}{{held, fresh, true}, {old, fresh, true}, {old, held, false}, {fresh, fresh, false}, {held, other, false}} {
		if missesDecision(c.own, [][]string{c.original}, 0x20) != c.misses {
			t.Errorf("want %+v", c)
		}
	}
}
