package consensus

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// maxGather limits how long new entries wait for the answer to the previous ones. They gather meanwhile, so a
// follower syncs once for many of them. With a longer round trip, several messages are in flight.
const maxGather = 3 * time.Millisecond

// openPipeline opens a pipeline that records its successes as AppendEntries does.
func (r *replication) openPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	inner, forget, err := r.outbox.Load().pipeline(id, target)
	if err != nil {
		return nil, err
	}
	p := &pipeline{AppendPipeline: inner, r: r, id: id, sent: map[*raft.AppendEntriesRequest]time.Duration{},
		answers: make(chan raft.AppendFuture), done: make(chan struct{}), ended: make(chan struct{}),
		drained: make(chan struct{}, 1), forget: forget}
	go p.relay()
	return p, nil
}

// pipeline notes when each request was sent, and records a success before Raft learns of
// it.
type pipeline struct {
	raft.AppendPipeline
	r       *replication
	id      raft.ServerID
	answers chan raft.AppendFuture
	done    chan struct{}
	ended   chan struct{}
	drained chan struct{} // has a value if sent has become empty since the last request; filled under mu
	forget  func() bool   // see outbox.pipeline
	lull    lull
	once    sync.Once
	err     error

	mu   sync.Mutex
	sent map[*raft.AppendEntriesRequest]time.Duration // requests in progress; Raft bounds their number
}

// AppendEntries sends one request. args identifies it, because Raft uses a new request each
// time and returns it in the future.
func (p *pipeline) AppendEntries(args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.lull.await(p.r, p.id, args)
	if err := p.r.maySend(); err != nil {
		return nil, err
	}
	p.r.fill(args)
	if err := p.r.withhold(p.id, args); err != nil {
		return nil, err
	}
	p.mu.Lock()
	p.sent[args] = p.r.clock()
	select {
	case <-p.drained:
	default:
	}
	p.mu.Unlock()
	future, err := p.AppendPipeline.AppendEntries(args, resp)
	if err != nil {
		p.take(args)
	} else if len(args.Entries) > 0 {
		p.gather()
	}
	return future, err
}

// gather delays Raft's next request until all are answered, for at most maxGather. Heartbeats do not use the pipeline.
func (p *pipeline) gather() {
	limit := time.NewTimer(maxGather)
	defer limit.Stop()
	select {
	case <-p.drained:
	case <-limit.C:
	}
}

func (p *pipeline) take(args *raft.AppendEntriesRequest) (time.Duration, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	sent, there := p.sent[args]
	if delete(p.sent, args); len(p.sent) == 0 {
		select {
		case p.drained <- struct{}{}:
		default:
		}
	}
	return sent, there
}

// relay records the answers and passes them on.
//
// hashicorp/raft takes no more answers after one that is not a success. If it is sending at that time, and
// the pipeline is full, it would wait for ever, and its shutdown too. So relay ends the pipeline then.
func (p *pipeline) relay() {
	defer close(p.ended)
	incoming := p.AppendPipeline.Consumer()
	for {
		select {
		case future := <-incoming:
			sent, there := p.take(future.Request())
			failed := future.Error() != nil
			if there && !failed {
				p.lull.note(future.Request(), future.Response())
				p.r.answered(p.id, future.Request(), future.Response(), sent)
				if p.r.confirmed(future.Request(), future.Response(), p.done) != nil {
					future.Response().Success = false // Raft ends the pipeline, and sends the entries again
				}
			}
			last := failed || !future.Response().Success || future.Response().Term > future.Request().Term
			select {
			case p.answers <- future:
			case <-p.done:
				return
			}
			if last {
				_ = p.AppendPipeline.Close() // Close reports the error again
			}
		case <-p.done:
			return
		}
	}
}

// Consumer returns the answers.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.answers }

// Close ends the pipeline. It may be called again.
func (p *pipeline) Close() error {
	p.once.Do(func() {
		close(p.done)
		p.forget()
		p.err = p.AppendPipeline.Close()
		<-p.ended
	})
	return p.err
}
