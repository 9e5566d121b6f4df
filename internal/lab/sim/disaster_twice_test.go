package sim

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A recovery leaves two voters, and one loses its disk before they have elected. That is a second loss of the majority,
// even if the lost nodes are back and still count three voters. The runbook's steps end it.
//
//test:long
func TestRecoveredVoterLosesItsDisk(t *testing.T) {
	for _, away := range []time.Duration{0, 100 * time.Millisecond, 300 * time.Millisecond, 2 * time.Second} {
		loseRecoveredVoter(t, away)
	}
}

// loseRecoveredVoter lets the lost nodes replace the emptied voter, while the other recovered one is away.
func loseRecoveredVoter(t *testing.T, away time.Duration) {
	withPair(t, 1, true, func(p *pair) {
		recoverWithout := func(lost ...protocol.NodeID) {
			for _, id := range lost {
				p.crash(id)
			}
			time.Sleep(time.Second)
			at := p.running(3)
			order := core.RecoveryOrder{Confirm: true, Lost: lost, Alone: true, Mark: at.Mark("")}
			done, err := at.Recoverer.Recover(p.t.Context(), order)
			if err != nil {
				p.t.Fatal(err)
			}
			p.pledged.Store(done.Pledge.Index)
		}
		recoverWithout(1, 2)
		p.crash(3)
		p.crash(4)
		p.wipe(4)
		for _, id := range []protocol.NodeID{1, 2, 4} {
			p.boot(id)
		}
		p.await("the old cluster's primary", func() bool { return p.primary() != nil })
		if err := p.primary().Members.Replace(p.t.Context(), 4, atRisk); err != nil {
			p.t.Fatal(err)
		}
		time.Sleep(away)
		p.boot(3)
		p.await("its end", func() bool { return p.primary() == nil })
		if p.until(10*time.Second, func() bool { return p.primary() != nil }) {
			p.t.Fatal("one of two voters has elected a primary")
		}
		recoverWithout(4)
		p.settle()
	})
}
