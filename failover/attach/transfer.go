package attach

import (
	"context"
	"fmt"
	"slices"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/hashicorp/raft"
)

// transferTimeouts bounds a transfer, in election timeouts: one for the target to catch up, one for it to react, and
// one for its election.
const transferTimeouts = 3

// successors returns the targets for a transfer in the order in which to try them. Without a wish, the first is the
// zero Server, for Raft's choice. All other voters follow, beginning behind this server, because Raft may choose a
// dead one.
func successors(r *raft.Raft, wish raft.ServerID) ([]raft.Server, error) {
	_, leader := r.LeaderWithID()
	servers := r.GetConfiguration().Configuration().Servers
	own := slices.IndexFunc(servers, func(s raft.Server) bool { return s.ID == leader })
	if r.State() != raft.Leader || own < 0 {
		return nil, raft.ErrNotLeader
	}
	others := slices.DeleteFunc(slices.Concat(servers[own+1:], servers[:own]), func(s raft.Server) bool {
		return s.Suffrage != raft.Voter || wish != "" && s.ID != wish
	})
	switch {
	case wish == leader:
		return nil, fmt.Errorf("%w: %q leads already", failover.ErrNoSuccessor, wish)
	case len(others) == 0 && wish != "":
		return nil, fmt.Errorf("%w: %q is no voter", failover.ErrNoSuccessor, wish)
	case len(others) == 0:
		return nil, fmt.Errorf("%w: there is no other voter", failover.ErrNoSuccessor)
	case len(others) == 1:
		return others, nil
	}
	return append([]raft.Server{{}}, others...), nil
}

// transfer offers the leadership to one target after the other, until this server has lost it.
func transfer(ctx context.Context, r *raft.Raft, targets []raft.Server) (err error) {
	for _, to := range targets {
		if err = offer(ctx, r, to); err == nil || ctx.Err() != nil || r.State() != raft.Leader {
			break
		}
	}
	return err
}

// offer transfers the leadership, and waits for the election, which may need the vote of this server. Raft's own result
// says only that this server has stepped down.
func offer(ctx context.Context, r *raft.Raft, to raft.Server) error {
	limit := transferTimeouts * r.ReloadableConfig().ElectionTimeout
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var err error
	if to.ID == "" {
		err = outcome(limited, r.LeadershipTransfer())
	} else {
		err = outcome(limited, r.LeadershipTransferToServer(to.ID, to.Address))
	}
	for err == nil {
		switch _, leader := r.LeaderWithID(); {
		case leader == "":
			pause(limited, pace.PollUrgent)
			err = limited.Err()
		case r.State() == raft.Leader || to.ID != "" && leader != to.ID:
			return fmt.Errorf("transfer the leadership: %q has won the election instead", leader)
		default:
			return nil
		}
	}
	if limited.Err() != nil && ctx.Err() == nil {
		return fmt.Errorf("transfer the leadership: no new leader after %v: see Raft's log", limit)
	}
	return fmt.Errorf("transfer the leadership: %w", err)
}
