package consensus

import (
	"cmp"
	"io"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/hashicorp/raft"
)

// AppendEntries sends one request, which may be a heartbeat, and records the time. If a
// replication fails, it returns when the node answers again; see absences.
func (t *Transport) AppendEntries(id raft.ServerID, target raft.ServerAddress,
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	err := t.appendEntries(id, target, args, resp)
	if err != nil && !isHeartbeat(args) {
		t.awaitReturn(id, args.Term)
	}
	return err
}

func (t *Transport) appendEntries(id raft.ServerID, target raft.ServerAddress,
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if err := t.maySend(); err != nil {
		return err
	}
	heartbeat := isHeartbeat(args)
	if heartbeat {
		args = t.withFreshness(id, args)
	}
	t.fill(args)
	sent := t.clock()
	t.replicating.Add(1)
	err := t.Inner.AppendEntries(id, target, args, resp)
	t.replicating.Add(-1)
	if err != nil {
		return err
	}
	if heartbeat {
		t.fresh.arrived(id, resp.Addr, t.clock())
	}
	t.absences.answered(id)
	t.answered(id, args, resp, sent)
	return t.confirmed(args, resp, t.done)
}

// confirmed returns when Raft may learn that another node has stored the entries of a request.
func (t *Transport) confirmed(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
	done <-chan struct{}) error {
	if n := len(args.Entries); n > 0 && resp.Success {
		return t.early.await(args.Entries[n-1].Index, done)
	}
	return nil
}

// InstallSnapshot sends a snapshot. If that fails, it returns when the node answers again.
func (t *Transport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress,
	args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	t.sending.Add(1)
	err := t.Inner.InstallSnapshot(id, target, args, resp, data)
	t.sending.Add(-1)
	if err != nil {
		t.awaitReturn(id, args.Term)
	}
	return err
}

// answered records a success, if it is for the term of the request.
func (t *Transport) answered(id raft.ServerID, args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse, sent time.Duration) {
	if resp.Success && resp.Term == args.Term {
		t.succeeded(id, protocol.Epoch(args.Term), sent, args.PrevLogEntry+uint64(len(args.Entries)))
	}
}

// RequestVote asks for a vote, unless the disk hangs.
func (t *Transport) RequestVote(id raft.ServerID, target raft.ServerAddress,
	args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if err := cmp.Or(t.mayAsk(), t.checkLog(args.LastLogIndex)); err != nil {
		return err
	}
	t.candidacy.stood(args.Term, t.lastContact())
	return t.Inner.RequestVote(id, target, args, resp)
}

// RequestPreVote asks whether a vote would be granted, unless the disk hangs.
func (t *Transport) RequestPreVote(id raft.ServerID, target raft.ServerAddress,
	args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if err := cmp.Or(t.mayAsk(), t.checkLog(args.LastLogIndex)); err != nil {
		return err
	}
	t.candidacy.asked(args.Term, t.lastContact())
	answered := t.campaigns.ask(id, args)
	err := t.Inner.RequestPreVote(id, target, args, resp)
	answered(err == nil && resp.Granted)
	return err
}

// AppendEntriesPipeline opens a pipeline that records its successes as AppendEntries does.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	inner, err := t.Inner.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}
	p := &pipeline{AppendPipeline: inner, t: t, id: id, sent: map[*raft.AppendEntriesRequest]time.Duration{},
		answers: make(chan raft.AppendFuture), done: make(chan struct{}), ended: make(chan struct{})}
	go p.relay()
	return p, nil
}

// pipeline notes when each request was sent, and records a success before Raft learns of
// it.
type pipeline struct {
	raft.AppendPipeline
	t       *Transport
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
	if err := p.t.maySend(); err != nil {
		return nil, err
	}
	p.t.fill(args)
	p.mu.Lock()
	p.sent[args] = p.t.clock()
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
				p.t.answered(p.id, future.Request(), future.Response(), sent)
				if p.t.confirmed(future.Request(), future.Response(), p.done) != nil {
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
