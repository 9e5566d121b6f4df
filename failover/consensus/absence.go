package consensus

import (
	"slices"
	"sync"
	"sync/atomic"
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
	lastMiss atomic.Pointer[time.Time] // of any node; nil: none

	mu    sync.Mutex
	nodes map[raft.ServerID]contact
}

// contact is what has become of the requests to a node outside its pipeline.
type contact struct {
	missed, asked time.Time     // when the last one has failed, and when the last answered one was sent
	back          chan struct{} // closed by the next answer
	unsettled     bool          // the last answer has asked for the commit index; see markSettled
}

func (a *absences) of(id raft.ServerID) contact {
	a.mu.Lock()
	defer a.mu.Unlock()
	c := a.nodes[id]
	if c.back == nil {
		c.back = make(chan struct{})
		a.nodes[id] = c
	}
	return c
}

// noteEnd records the end of a request that was sent at asked.
func (a *absences) noteEnd(id raft.ServerID, asked time.Time, resp *raft.AppendEntriesResponse, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	c := a.nodes[id]
	if err != nil {
		c.missed = time.Now()
		a.lastMiss.Store(new(c.missed))
	} else if c.asked, c.unsettled = asked, !resp.NoRetryBackoff; c.back != nil {
		close(c.back)
		c.back = nil
	}
	a.nodes[id] = c
}

// awaitReturn waits until a node answers a heartbeat. It returns earlier when this node no
// longer leads in term, or no longer replicates to that node.
func (r *replication) awaitReturn(id raft.ServerID, term uint64) {
	select {
	case <-r.running:
	case <-r.done:
		return
	}
	back := r.absences.of(id).back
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
