package fakenode

import (
	"context"
	"fmt"
	"slices"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
)

// Move implements httpapi.Backend. A fake node accepts only a move that is done already: one to a set with its primary.
func (n *Node) Move(_ context.Context, m api.Move) error {
	if !slices.Contains(m.To, n.Status().Primary) {
		return &fsm.RefusedError{Reason: fmt.Sprintf("node %s does not answer, so it cannot get a vote", m.To[0])}
	}
	return nil
}
