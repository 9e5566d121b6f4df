package e2e

import (
	"net/http"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A stale read returns its maximum age, and includes every write that is older than that.
func TestStaleReadsAreNoOlderThanTheySay(t *testing.T) {
	slow(t)
	const reads, old = 20, 500 * time.Millisecond
	n := startNodes(t, 3)
	n.makePrimary(1)
	n.putKey(1, "x", "old")
	before := settle(t, n.Cluster)
	n.must(n.Pause(1))
	next, err := n.WaitPrimary(within(t, patience), before.Epoch)
	n.must(err)
	n.putKey(next.NodeID, "x", "new")
	written := time.Since(testsBegan)
	time.Sleep(old) // so that a stale read must report at least this age
	wrong, least := 0, time.Duration(-1)
	for _, r := range n.readWhenResumed(1, "/v1/kv/x?stale=true", reads) {
		var entry struct {
			Value string
			AgeMS int64 `json:"age_ms"`
		}
		r.decode(t, &entry)
		if age := time.Duration(entry.AgeMS) * time.Millisecond; entry.Value == "old" && age < r.began-written {
			wrong++
			if least < 0 || age < least {
				least = age
			}
		}
	}
	if wrong > 0 {
		misbehaved(t, "stale reads are older than stated", "%d of %d; stated %v, true over %v", wrong, reads, least, old)
	}
}

// The primary hangs and is replaced. The list of nodes that its successor shows has one primary.
func TestNodesShowsOnePrimary(t *testing.T) {
	n := startNodes(t, 3)
	primaries := func(id protocol.NodeID) (found []protocol.NodeID) {
		r, err := n.ask(within(t, patience), id, http.MethodGet, "/v1/nodes", "")
		n.must(err)
		var list struct {
			Nodes []struct {
				NodeID protocol.NodeID `json:"node_id"`
				Role   protocol.NodeRole
			}
		}
		r.decode(t, &list)
		for _, node := range list.Nodes {
			if node.Role == protocol.RolePrimary {
				found = append(found, node.NodeID)
			}
		}
		return found
	}
	old := settle(t, n.Cluster)
	for _, node := range n.Nodes() {
		await(t, "every node shows one primary", func() bool {
			return slices.Equal(primaries(node.ID), []protocol.NodeID{old.NodeID})
		})
	}
	n.must(n.Pause(old.NodeID))
	next, err := n.WaitPrimary(within(t, patience), old.Epoch)
	n.must(err)
	if shown := primaries(next.NodeID); len(shown) > 1 {
		misbehaved(t, "several primaries are shown", "nodes %v", shown)
	}
}

// journal returns the journal of a node.
func (n *nodes) journal(id protocol.NodeID) []failover.Record {
	n.t.Helper()
	r, err := n.ask(within(n.t, patience), id, http.MethodGet, "/v1/events?follow=false", "")
	n.must(err)
	var answer struct{ Events []failover.Record }
	r.decode(n.t, &answer)
	return answer.Events
}

// A node that was stopped asks for votes without success, and follows the leader again.
// Later it takes over by a switchover, and its journal has no negative times.
func TestJournalTimesAreNotNegative(t *testing.T) {
	slow(t)
	const (
		silence = time.Second            // more than twice the health check timeout
		heard   = 300 * time.Millisecond // some heartbeats
		rounds  = 5                      // another election in between hides the defect
	)
	negative := regexp.MustCompile(`(^| )-[0-9.]+(µs|ms|s)\b`)
	n := startNodes(t, 3)
	for range rounds {
		n.makePrimary(1)
		n.must(n.Pause(2))
		time.Sleep(silence)
		n.must(n.Resume(2))
		settle(t, n.Cluster)
		time.Sleep(heard)
		n.makePrimary(2)
		for _, r := range n.journal(2) {
			if negative.MatchString(r.Detail) {
				misbehaved(t, "the journal has a negative time", "%s: %s", r.Event, r.Detail)
				return
			}
		}
	}
}

// The death of a replica is an event in the primary's journal.
func TestDeathOfReplicaIsAnEvent(t *testing.T) {
	slow(t)
	const bound = 5 * time.Second
	n := startNodes(t, 3)
	n.makePrimary(1)
	known := len(n.journal(1))
	n.must(n.Kill(3))
	if !holdsWithin(t, bound, func() bool {
		for _, r := range n.journal(1)[known:] {
			if r.Node == 3 {
				return true
			}
		}
		return false
	}) {
		misbehaved(t, "the death of a replica is not in the journal", "none within %v", bound)
	}
}
