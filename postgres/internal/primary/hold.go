package primary

import (
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A logical consumer asks to go on from an LSN, without a timeline. If it has read commits that an operator then gave
// up, PostgreSQL skips as much of the new timeline. No node knows how far it has read, so each promotion holds the
// slots from before such a fork; see data.HeldPrefix.
const (
	// recoveryEpochs is how far a recovery raises the epoch, at least.
	recoveryEpochs = 1000
	// forcedFile has the last epoch after which an operator has accepted a loss. The cluster keeps only its last permit.
	forcedFile = "forced-after"
)

// holdUpTo returns the position up to which the promotion to the last timeline of a lineage holds slots, 0 for none.
// An earlier fork counts too, because a replica may still have its copy of a slot from before it.
func holdUpTo(l protocol.Lineage, forcedAfter protocol.Epoch) protocol.LSN {
	for i := len(l) - 1; i > 0; i-- {
		parent, child := l[i-1], l[i]
		recovered, forced := child.Epoch-parent.Epoch >= recoveryEpochs, parent.Epoch <= forcedAfter
		switch {
		case !recovered && (!forced || child.Epoch <= forcedAfter):
		case i == len(l)-1:
			return protocol.MaxLSN
		default:
			return parent.End
		}
	}
	return 0
}

// noteForced records the epoch of the cluster's permit for a loss, and returns it. It returns 0 without one.
func noteForced(home *process.Home, now role.Standing) (after protocol.Epoch) {
	if now.ForcedAfter != nil {
		if after = now.ForcedAfter(); after != 0 {
			_ = home.Save(forcedFile, after) // the next look tries again
		}
	}
	return after
}

// lastForced returns the last epoch after which an operator has accepted a loss, or 0.
func lastForced(home *process.Home, now role.Standing) protocol.Epoch {
	forced := noteForced(home, now)
	if forced == 0 {
		_ = home.Load(forcedFile, &forced) // a damaged file must not prevent every failover
	}
	return forced
}

// missesDecision reports whether a promotion would hold the copy of a slot, although an operator has replaced or
// released the original. PostgreSQL looks at an idle slot only every 30 s. Each row begins with the name, and ends with
// the plugin and the confirmed position.
func missesDecision(own []string, originals [][]string, upTo protocol.LSN) bool {
	held := func(row []string) bool {
		return strings.HasPrefix(row[len(row)-2], data.HeldPrefix) || upTo != 0 && wal.LSNOrZero(row[len(row)-1]) <= upTo
	}
	return held(own) &&
		slices.ContainsFunc(originals, func(row []string) bool { return len(row) > 2 && row[0] == own[0] && !held(row) })
}

// planHold makes the next start hold the slots that need it, and reports whether a running server must restart for it.
func (p *promoter) planHold() (restart bool) {
	s := p.owner.Server
	lineage := append(slices.Clone(p.ancestors), protocol.Segment{Epoch: p.primacy.Epoch})
	p.launch.HoldUpTo = holdUpTo(lineage, lastForced(s.Home, p.owner.Role.Look()))
	slots, err := data.SlotsToHold(s.Data(), p.launch.HoldUpTo) // the start reports the error
	// PostgreSQL may be about to complete its first copy of a slot.
	copying := p.launch.HoldUpTo == protocol.MaxLSN && p.server != nil && p.server.Launch.SyncsSlots()
	return len(slots) > 0 || err != nil || copying
}
