package consensus

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// openPipeline opens a pipeline that records its successes as AppendEntries does.
func (r *replication) openPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	inner, err := r.wire().AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}
	p := &pipeline{AppendPipeline: inner, r: r, id: id, sent: map[*raft.AppendEntriesRequest]time.Duration{},
		answers: make(chan raft.AppendFuture), done: make(chan struct{}), ended: make(chan struct{})}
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
	once    sync.Once
	err     error

	mu   sync.Mutex
	sent map[*raft.AppendEntriesRequest]time.Duration // requests in progress; Raft bounds their number
}

// AppendEntries sends one request. args identifies it, because Raft uses a new request each
// time and returns it in the future.
func (p *pipeline) AppendEntries(args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if err := p.r.maySend(); err != nil {
		return nil, err
	}
	p.r.fill(args)
	p.mu.Lock()
	p.sent[args] = p.r.clock()
	p.mu.Unlock()
	future, err := p.AppendPipeline.AppendEntries(args, resp)
	if err != nil {
		p.take(args)
	}
	return future, err
}

func (p *pipeline) take(args *raft.AppendEntriesRequest) (time.Duration, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	sent, there := p.sent[args]
	delete(p.sent, args)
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
		p.err = p.AppendPipeline.Close()
		<-p.ended
	})
	return p.err
}
