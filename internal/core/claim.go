package core

import (
	"context"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/pace"
)

// watchClaims ends the part that this node takes in a cluster that it has founded by mistake.
//
// The first node of a cluster that has grown may lose its disk, and start with its first settings while the others
// are down. It then founds a second cluster, and acknowledges writes that its real cluster never gets.
func (t *membership) watchClaims() {
	for len(t.dir.Own().Founders) == 1 && upkeep.Pause(t.life, pace.Retry.First) {
		if err := t.checkClaim(); err != nil && t.dir.Waits() == "" {
			t.exit.leave(err)
			return
		}
	}
}

// checkClaim returns an error if another cluster counts this node as a member, while its own has never had a second
// one. A cluster that an operator has added nodes to is no mistake.
func (t *membership) checkClaim() error {
	other := t.cfg.Port.Claimant()
	if other == "" || len(t.raft.Addresses()) > 1 || len(t.cluster.State().MemberChanges()) > 0 {
		return nil
	}
	return fmt.Errorf("node %s has founded a cluster alone, but cluster %s counts it as a member. If the node has lost "+
		"its disk, save the writes that it has acknowledged since, start it with empty directories, and run `aiondb-ha "+
		"node replace %s` on another node. If the other cluster is obsolete, stop its nodes and restart this one",
		t.local, other, t.local)
}

// alone reports whether no cluster calls this node, which has no state and lists no other. It may be the first
// node of a cluster that has grown, and have lost its disk.
func (t *membership) alone(ctx context.Context) (bool, error) {
	for end := time.Now().Add(foundingWait); !t.cfg.Port.Expected(); {
		if time.Now().After(end) {
			return true, nil
		}
		if !upkeep.Pause(ctx, pace.Retry.First) {
			return false, context.Cause(ctx)
		}
	}
	return false, nil
}
