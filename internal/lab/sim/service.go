package sim

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Service is how a cluster with a layout has served. All times count from the start of the run, and ascend.
type Service struct {
	Commits   []time.Duration // when a write of the probe was acknowledged
	Failures  []Failure       // the other writes of the probe
	Primaries []Reign
	Timeouts  []TimeoutChange // the first is the timeout of the first primary
	Requests  []VoteRequest
	Downs     []Down
}

// Failure is a write that was not acknowledged.
type Failure struct {
	At  time.Duration
	Err error
}

// Reign is a promotion.
type Reign struct {
	At    time.Duration
	Node  protocol.NodeID
	Epoch protocol.Epoch
}

// TimeoutChange is the moment from which the primary has known a health check timeout as that of the cluster.
type TimeoutChange struct{ At, Timeout time.Duration }

// VoteRequest is a request for a vote or a pre-vote that a node has sent.
type VoteRequest struct {
	At       time.Duration
	From, To protocol.NodeID
	Term     uint64
	Pre      bool
}

// Down is the end of a process by a fault.
type Down struct {
	At   time.Duration
	Node protocol.NodeID
}

// recorder writes the Service of a run. Runs without a layout have nil, which records nothing.
type recorder struct {
	began time.Time
	mu    sync.Mutex
	Service
}

// note lets add change the record.
func (r *recorder) note(add func(s *Service, now time.Duration)) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	add(&r.Service, time.Since(r.began))
}

// sent records a message of Raft if it asks for a vote.
func (r *recorder) sent(from, to protocol.NodeID, command any) {
	r.note(func(s *Service, now time.Duration) {
		switch q := command.(type) {
		case *raft.RequestPreVoteRequest:
			s.Requests = append(s.Requests, VoteRequest{now, from, to, q.Term, true})
		case *raft.RequestVoteRequest:
			s.Requests = append(s.Requests, VoteRequest{now, from, to, q.Term, false})
		}
	})
}

// probeThinks is the time between two writes of the probe, in multiples of Options.Think.
const probeThinks = 3

// probe is a client that knows which node was promoted last. It begins a write there at a fixed rate, whether or not
// the earlier ones have their answers.
func (c *cluster) probe(every time.Duration, done chan struct{}) {
	tick := time.NewTicker(every)
	defer tick.Stop()
	for i := uint64(1); ; i++ {
		select {
		case <-done:
			return
		case <-tick.C:
		}
		var last Reign
		c.service.note(func(s *Service, now time.Duration) { last = s.reignAt(now) })
		p := c.running(last.Node)
		if p == nil {
			c.service.wrote(errNotPrimary)
			continue
		}
		c.links.loadFrom(p.id)
		c.service.uses(p.Timing.Latest().CheckTimeout)
		c.tasks.Go(func() {
			err := p.pass() // a paused process answers later
			if err == nil {
				err = p.server().write(i)
			}
			c.service.wrote(err)
		})
	}
}

// wrote records the result of a write of the probe.
func (r *recorder) wrote(err error) {
	r.note(func(s *Service, now time.Duration) {
		if err == nil {
			s.Commits = append(s.Commits, now)
		} else {
			s.Failures = append(s.Failures, Failure{now, err})
		}
	})
}

// uses records the timeout of the cluster.
func (r *recorder) uses(timeout time.Duration) {
	r.note(func(s *Service, now time.Duration) {
		if s.timeoutAt(now) != timeout {
			s.Timeouts = append(s.Timeouts, TimeoutChange{now, timeout})
		}
	})
}

// reignAt returns the last promotion up to a time, zero if there is none.
func (s *Service) reignAt(at time.Duration) Reign {
	for _, r := range slices.Backward(s.Primaries) {
		if r.At <= at {
			return r
		}
	}
	return Reign{}
}

// timeoutAt returns the timeout of the cluster at a time, 0 before there was one.
func (s *Service) timeoutAt(at time.Duration) time.Duration {
	for _, change := range slices.Backward(s.Timeouts) {
		if change.At <= at {
			return change.Timeout
		}
	}
	return 0
}

// longestGap returns the longest time without a commit of the probe between two times.
func (s *Service) longestGap(from, to time.Duration) (longest time.Duration) {
	last := from
	for _, at := range during(s.Commits, from, to, func(at time.Duration) time.Duration { return at }) {
		longest, last = max(longest, at-last), at
	}
	return max(longest, to-last)
}

// during returns the events from a time on and before another. Their times, which at returns, must ascend.
func during[E any](events []E, from, to time.Duration, at func(E) time.Duration) []E {
	index := func(t time.Duration) int {
		i, _ := slices.BinarySearchFunc(events, t, func(e E, t time.Duration) int { return cmp.Compare(at(e), t) })
		return i
	}
	return events[index(from):index(to)]
}
