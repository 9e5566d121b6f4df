package attach

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/hashicorp/raft"
)

const (
	// transferTimeouts bounds a transfer, in election timeouts: one for the target to catch up, one for it to react,
	// and one for its election.
	transferTimeouts = 3
	// replicationPause is how long Raft may not replicate to a server after a failure: its longest back-off of 10 s,
	// and the usual timeout of a transport.
	replicationPause = 21 * time.Second
)

// transfers chooses successors, and offers them the leadership. It is safe for concurrent use.
//
// Raft refuses writes during a transfer. A second transfer to a server whose replication has not yet seen the first can
// block for good (hashicorp/raft issue 696). So a server that is silent or has just missed an offer gets none.
type transfers struct {
	raft *raft.Raft

	mu     sync.Mutex
	voters map[raft.ServerID]voter // since the last change of Raft's state
}

// watched has the transfers of each *raft.Raft until its shutdown, because a missed offer outlasts the Leader that has
// made it.
var watched sync.Map

func transfersOf(r *raft.Raft) *transfers {
	stored, known := watched.LoadOrStore(r, &transfers{raft: r, voters: map[raft.ServerID]voter{}})
	t := stored.(*transfers)
	if !known {
		r.RegisterObserver(raft.NewObserver(nil, false, t.observe))
	}
	if r.State() == raft.Shutdown {
		watched.Delete(r)
	}
	return t
}

// voter is what a leader has seen of another server.
type voter struct {
	silent         bool      // its last heartbeat has failed
	failed, missed time.Time // its last heartbeat that has failed; the last offer that it has not taken
}

// observe is the filter of a raft.Observer. Unlike a channel, it loses no observation.
func (t *transfers) observe(o *raft.Observation) bool {
	switch seen := o.Data.(type) {
	case raft.RaftState:
		if seen == raft.Shutdown {
			watched.Delete(t.raft)
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		clear(t.voters)
	case raft.FailedHeartbeatObservation:
		t.note(seen.PeerID, func(v *voter) { v.silent, v.failed = true, time.Now() })
	case raft.ResumedHeartbeatObservation:
		t.note(seen.PeerID, func(v *voter) { v.silent = false })
	}
	return false
}

func (t *transfers) note(id raft.ServerID, change func(*voter)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	v := t.voters[id]
	change(&v)
	t.voters[id] = v
}

// successors returns the targets for a transfer in the order in which to try them. It begins behind this server, so
// that a job that fails reaches every voter. Raft's own choice would alternate between the first two.
func (t *transfers) successors(wish raft.ServerID) ([]raft.Server, error) {
	_, leader := t.raft.LeaderWithID()
	servers := t.raft.GetConfiguration().Configuration().Servers
	own := slices.IndexFunc(servers, func(s raft.Server) bool { return s.ID == leader })
	if t.raft.State() != raft.Leader || own < 0 {
		return nil, raft.ErrNotLeader
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	var steady, returned []raft.Server
	var causes []string
	for _, s := range slices.Concat(servers[own+1:], servers[:own]) {
		switch v := t.voters[s.ID]; {
		case s.Suffrage != raft.Voter || wish != "" && s.ID != wish:
		case time.Since(v.missed) < replicationPause:
			causes = append(causes, fmt.Sprintf("%q has just failed to take over: try again in %v", s.ID,
				(replicationPause-time.Since(v.missed)).Truncate(time.Second)+time.Second))
		case time.Since(v.failed) >= replicationPause:
			steady = append(steady, s)
		case v.silent:
			causes = append(causes, fmt.Sprintf("%q does not answer", s.ID))
		default:
			returned = append(returned, s)
		}
	}
	switch targets := slices.Concat(steady, returned); {
	case len(targets) > 0:
		return targets, nil
	case len(causes) > 0:
		return nil, fmt.Errorf("%w: %s", failover.ErrNoSuccessor, strings.Join(causes, "; "))
	case wish != "":
		return nil, fmt.Errorf("%w: %q is not one of the other voters", failover.ErrNoSuccessor, wish)
	}
	return nil, fmt.Errorf("%w: there is no other voter", failover.ErrNoSuccessor)
}

// transfer offers the leadership to one successor after the other, until this server has lost it.
func (t *transfers) transfer(ctx context.Context, wish raft.ServerID) error {
	targets, err := t.successors(wish)
	for _, to := range targets {
		var winner raft.ServerID
		switch winner, err = t.offer(ctx, to); {
		case err != nil:
			err = fmt.Errorf("transfer the leadership to %q: %w", to.ID, err)
		case t.raft.State() == raft.Leader || wish != "" && winner != wish:
			err = fmt.Errorf("transfer the leadership to %q: %q has won the election instead", to.ID, winner)
		}
		if err == nil || ctx.Err() != nil || t.raft.State() != raft.Leader {
			break
		}
	}
	return err
}

// offer transfers the leadership, and waits for the election, which may need the vote of this server. Raft's own result
// says only that this server has stepped down.
func (t *transfers) offer(ctx context.Context, to raft.Server) (winner raft.ServerID, err error) {
	limit := transferTimeouts * t.raft.ReloadableConfig().ElectionTimeout
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		err = outcome(limited, t.raft.LeadershipTransferToServer(to.ID, to.Address))
		if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			break
		} else if !pause(limited, pace.PollBusy) { // Raft reports the failure of a transfer before that has ended
			return "", errors.Join(err, ctx.Err())
		}
	}
	if err != nil {
		t.note(to.ID, func(v *voter) { v.missed = time.Now() })
	}
	for ; err == nil; err = limited.Err() {
		if _, winner = t.raft.LeaderWithID(); winner != "" {
			return winner, nil
		}
		pause(limited, pace.PollUrgent)
	}
	if limited.Err() != nil && ctx.Err() == nil {
		return "", fmt.Errorf("no new leader after %v: see Raft's log", limit)
	}
	return "", err
}
