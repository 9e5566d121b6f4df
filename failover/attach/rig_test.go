package attach

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/lab/replay"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

const timeout = 100 * time.Millisecond // Raft's

// rig is plain hashicorp/raft in virtual time. It fails the test if a server may act after a later job has begun.
type rig struct {
	t       *testing.T
	servers []*server
	work    func(context.Context, *server) error // the job; nil: it waits for the end of its context

	bypassed bool // the program has called Raft's own transfer on a leader

	mu    sync.Mutex
	calls []*call
}

type call struct {
	on       *server
	guard    *fencing.Guard
	ctx      context.Context
	token    uint64
	returned atomic.Bool
	overlaps bool // the previous call had not returned
}

// server is a Raft with its store, transport and FSM.
type server struct {
	*Leader
	*raft.InmemStore
	rig       *rig
	id        raft.ServerID
	raft      *raft.Raft
	wire      *raft.InmemTransport
	snapshots *raft.InmemSnapshotStore
	notified  chan bool
	percent   time.Duration // the rate of its clock

	side       atomic.Int32 // servers reach those on the same side
	lag        atomic.Int64 // of the answers to its entries, ns
	hung, slow atomic.Bool  // its disk; its FSM
	applied    atomic.Int32
}

func (s *server) stall(while *atomic.Bool) {
	for while.Load() && pause(s.rig.t.Context(), timeout/4) {
	}
}

func (s *server) StoreLogs(logs []*raft.Log) error {
	s.stall(&s.hung)
	return s.InmemStore.StoreLogs(logs)
}

func (s *server) Apply(*raft.Log) any                 { s.stall(&s.slow); return s.applied.Add(1) }
func (s *server) Snapshot() (raft.FSMSnapshot, error) { return new(raft.MockSnapshot), nil }
func (s *server) Restore(io.ReadCloser) error         { return nil }

// wire delays answers. It has no pipeline, whose mutex would stop virtual time.
type wire struct {
	*raft.InmemTransport
	of *server
}

func (w wire) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

func (w wire) AppendEntries(id raft.ServerID, to raft.ServerAddress, request *raft.AppendEntriesRequest,
	response *raft.AppendEntriesResponse) error {
	own := *request // the receiver may read it after a timeout
	err := w.InmemTransport.AppendEntries(id, to, &own, response)
	if len(request.Entries) > 0 {
		pause(w.of.rig.t.Context(), time.Millisecond+time.Duration(w.of.lag.Load()))
	}
	return err
}

// withRig runs f with n voters, to which nothing is attached yet.
func withRig(t *testing.T, seed uint64, n int, f func(*rig)) {
	replay.Test(t, seed, func(t *testing.T) {
		r := &rig{t: t}
		var all raft.Configuration
		for i := range n {
			s := &server{rig: r, id: raft.ServerID(fmt.Sprint("server ", i)), percent: 100,
				InmemStore: raft.NewInmemStore(), snapshots: raft.NewInmemSnapshotStore()}
			_, s.wire = raft.NewInmemTransportWithTimeout(raft.ServerAddress(s.id), timeout)
			r.servers = append(r.servers, s)
			all.Servers = append(all.Servers, raft.Server{ID: s.id, Address: s.wire.LocalAddr()})
		}
		for _, s := range r.servers {
			r.must(raft.BootstrapCluster(s.config(), s, s, s.snapshots, s.wire, all))
			s.boot()
		}
		t.Cleanup(func() {
			for _, s := range r.servers {
				s.crash()
			}
			pause(context.Background(), time.Minute) // Raft does not wait for the timers of a transfer
		})
		f(r)
	})
}

func (s *server) config() *raft.Config {
	conf := raft.DefaultConfig()
	conf.LocalID, conf.Logger, conf.ShutdownOnRemove, conf.NotifyCh = s.id, hclog.NewNullLogger(), false, s.notified
	conf.HeartbeatTimeout, conf.ElectionTimeout, conf.LeaderLeaseTimeout = timeout, timeout, timeout
	return conf
}

func (s *server) boot() {
	var err error
	s.notified = make(chan bool, 1000)
	s.raft, err = raft.NewRaft(s.config(), s, s, s, s.snapshots, wire{s.wire, s})
	s.rig.must(err)
	s.rig.connect()
}

func (s *server) crash() {
	stopped := s.raft.Shutdown()
	s.hung.Store(false)
	s.slow.Store(false)
	if s.rig.must(stopped.Error()); s.Leader != nil {
		_ = s.Close()
	}
}

func (s *server) attach(cfg Config) {
	r, began, percent := s.rig, time.Now(), s.percent
	guard := fencing.NewGuard(func() time.Duration { return time.Since(began) * percent / 100 })
	cfg.Logger = hclog.NewNullLogger()
	started := make(chan struct{})
	defer close(started)
	cfg.Job = func(ctx context.Context, token uint64) error {
		<-started
		c := &call{on: s, guard: guard, ctx: ctx, token: token}
		defer c.returned.Store(true)
		if r.begin(c); r.work != nil {
			return r.work(ctx, s)
		}
		<-ctx.Done()
		return nil
	}
	var err error
	s.Leader, err = start(s.raft, cfg, guard)
	r.must(err)
}

// begin judges a call. A context never comes back to life, so no earlier job can take a step later on either.
func (r *rig) begin(c *call) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, old := range r.calls {
		epoch, _ := old.guard.Epoch()
		if old.token >= c.token || old.ctx.Err() == nil || old.guard != c.guard && old.guard.Check(epoch) == nil {
			r.t.Errorf("%s begins with token %d, after or while %s may act with %d", c.on.id, c.token, old.on.id, old.token)
		}
		c.overlaps = !old.returned.Load()
	}
	r.calls = append(r.calls, c)
}

func (r *rig) attach(cfg Config) *call {
	for _, s := range r.servers {
		s.attach(cfg)
	}
	return r.next(nil)
}

func (r *rig) connect() {
	for _, from := range r.servers {
		for _, to := range r.servers {
			if from.side.Load() == to.side.Load() {
				from.wire.Connect(to.wire.LocalAddr(), to.wire)
			} else {
				from.wire.Disconnect(to.wire.LocalAddr())
			}
		}
	}
}

// strand cuts a server off, and blocks its Raft in a write, so that it does not step down.
func (s *server) strand() {
	s.hung.Store(true)
	s.raft.Apply(nil, time.Millisecond)
	s.side.Store(-1)
	s.rig.connect()
}

func (r *rig) history() []*call {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.calls)
}

// next waits until a call other than old runs.
func (r *rig) next(old *call) *call {
	r.t.Helper()
	for limit := time.Now().Add(time.Minute); time.Now().Before(limit); r.pass(timeout / 10) {
		if calls := r.history(); len(calls) > 0 {
			if last := calls[len(calls)-1]; last != old && last.ctx.Err() == nil {
				return last
			}
		}
	}
	r.t.Fatal("no job has begun for a minute")
	return nil
}

func (r *rig) other(s *server) *server {
	return r.servers[(slices.Index(r.servers, s)+1)%len(r.servers)]
}

func (r *rig) pass(length time.Duration) { pause(r.t.Context(), length) }

func (r *rig) must(err error) { r.t.Helper(); r.want(err, nil) }

func (r *rig) want(err, want error) {
	if r.t.Helper(); !errors.Is(err, want) {
		r.t.Fatalf("got the error %v, want %v", err, want)
	}
}
