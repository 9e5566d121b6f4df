package consensus

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// absences lets failed replications wait until the node answers again.
//
// After each failure hashicorp/raft waits twice as long before it replicates to that node
// again, up to 10 s, even if the node answers heartbeats by then. Until it replicates, the
// node does not count for a commit. So Transport returns a failure only when the node
// answers again. Then there are few failures, and Raft waits a few milliseconds.
type absences struct {
	mu      sync.Mutex
	waiting map[raft.ServerID]chan struct{} // closed by the next answer
	failed  map[raft.ServerID]time.Time     // the last request without an answer
	heard   map[raft.ServerID]time.Time     // the last answer outside a pipeline
}

// missed records that a node has not answered.
func (a *absences) missed(id raft.ServerID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.failed == nil {
		a.failed = map[raft.ServerID]time.Time{}
	}
	a.failed[id] = time.Now()
}

func (a *absences) missedSince(id raft.ServerID, since time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.failed[id].After(since)
}

func (a *absences) answeredSince(id raft.ServerID, since time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.heard[id].After(since)
}

func (a *absences) anyMissedSince(since time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.ContainsFunc(slices.Collect(maps.Values(a.failed)), since.Before)
}

// next returns a channel that is closed when a node answers.
func (a *absences) next(id raft.ServerID) <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.waiting == nil {
		a.waiting = map[raft.ServerID]chan struct{}{}
	}
	if a.waiting[id] == nil {
		a.waiting[id] = make(chan struct{})
	}
	return a.waiting[id]
}

// answered records that a node has answered.
func (a *absences) answered(id raft.ServerID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.heard == nil {
		a.heard = map[raft.ServerID]time.Time{}
	}
	a.heard[id] = time.Now()
	if back := a.waiting[id]; back != nil {
		close(back)
		delete(a.waiting, id)
	}
}

// awaitReturn waits until a node answers a heartbeat. It returns earlier when this node no
// longer leads in term, or no longer replicates to that node.
func (r *replication) awaitReturn(id raft.ServerID, term uint64) {
	select {
	case <-r.running:
	case <-r.done:
		return
	}
	back := r.absences.next(id)
	check := time.NewTicker(pace.Tick / 2)
	defer check.Stop()
	for r.replicatesTo(id, term) {
		select {
		case <-back:
			return
		case <-check.C:
		case <-r.done:
			return
		}
	}
}

// replicatesTo reports whether this node leads in term, and id belongs to the cluster.
func (r *replication) replicatesTo(id raft.ServerID, term uint64) bool {
	if r.mayLead(term) != nil {
		return false
	}
	future := r.current().GetConfiguration()
	return future.Error() == nil &&
		slices.ContainsFunc(future.Configuration().Servers, func(s raft.Server) bool { return s.ID == id })
}
