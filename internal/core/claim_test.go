package core

import (
	"testing"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

// claimedPort is a port at which another cluster calls all the time.
type claimedPort struct{ Port }

func (claimedPort) Claimant() string { return "aa" }

func TestOnlyALoneFounderYieldsToAClaim(t *testing.T) {
	inRig(t, func(r *rig) {
		r.third.config.Port = claimedPort{r.third}
		r.must(r.third.start())
		r.must(r.third.membership.checkClaim())

		lone := r.blank
		lone.config.Nodes = []string{"n4:1"}
		lone.config.Local, lone.config.Others = 1, func() []protocol.NodeID { return nil }
		r.must(lone.start())
		r.must(lone.membership.checkClaim())
		lone.config.Port = claimedPort{lone}
		r.must(lone.start())
		r.refused(lone.membership.checkClaim(), "node replace 1")

		r.must(lone.Members.commitChange(r.Context(), fsm.MemberChange{NodeID: 2, Identity: "2", Address: "n2:1"}))
		r.must(lone.membership.checkClaim())
	})
}
