package core

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core/ledger"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/position"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The files safety_*_test.go test one safety condition at a time; internal/lab/mutants lists them. Their nodes
// run in virtual time and without the loops of upkeep, so that a test takes each step itself.

// rig has three founders, and node 4, which is blank.
type rig struct {
	*testing.T
	hosts            map[protocol.NodeID]*host
	primary, replica *host
	third, blank     *host
	end              atomic.Pointer[protocol.Position] // of every database that keeps up
	// trips returns the round trip of the messages beside Raft's; nil: there is none.
	trips upkeep.Shared[func(from, to protocol.NodeID) time.Duration]
}

// host is a node with its database, its port and its disk.
type host struct {
	*Node
	rig    *rig
	id     protocol.NodeID
	config Config
	wire   *raft.InmemTransport

	running  atomic.Pointer[Node]
	answer   atomic.Pointer[answerer]          // replaces the node's answers
	position atomic.Pointer[protocol.Position] // nil: the database keeps up
	emptied  atomic.Bool                       // the database has lost its data
	unread   atomic.Bool                       // Position fails
	contents atomic.Pointer[failover.Contents]
	reports  upkeep.Shared[failover.Condition]
	promoted upkeep.Shared[func(failover.Promotion)] // called with each promotion; nil: nothing
	demotion upkeep.Shared[time.Duration]            // how long Demote takes
	maxNodes upkeep.Shared[int]                      // that the settings of the database allow; 0: any number
	hangs    atomic.Bool                             // messages to the node get no answer
	walled   atomic.Bool                             // the node accepts no new connections
	narrow   atomic.Bool                             // its links drop large packets
	restarts atomic.Bool                             // the database carries out an ordered restart
	full     atomic.Bool                             // the identity cannot be stored
	twin     bool                                    // what the port reports for Expected and Twin
	discards int

	mu       sync.Mutex
	identity Identity
	memo     ledger.Memo
}

type answerer func(protocol.Message) (protocol.Message, error)

var errInjected = errors.New("injected fault")

func inRig(t *testing.T, test func(r *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &rig{T: t, hosts: map[protocol.NodeID]*host{}}
		r.end.Store(&protocol.Position{})
		for id := protocol.NodeID(1); id <= 4; id++ {
			r.hosts[id] = r.newHost(id)
		}
		defer func() {
			for _, h := range r.hosts {
				h.stop()
			}
			time.Sleep(time.Minute)
		}()
		for _, h := range r.hosts {
			r.must(h.start())
		}
		time.Sleep(5 * time.Second)
		id := r.hosts[1].Driver.Status().Primary
		r.primary, r.replica, r.third, r.blank = r.hosts[id], r.hosts[id%3+1], r.hosts[(id+1)%3+1], r.hosts[4]
		if r.primary == nil {
			t.Fatalf("no primary: %+v", r.hosts[1].Driver.Status())
		}
		test(r)
	})
}

func (r *rig) newHost(id protocol.NodeID) *host {
	h, began := &host{rig: r, id: id, identity: Identity{ID: id.String()}}, time.Now()
	h.contents.Store(&failover.Contents{})
	fine := func() error { return nil }
	h.config = Config{Local: id, Address: fmt.Sprintf("n%d:1", id), DatabaseAddr: "db:1", Port: h, Peers: h, Database: h,
		Others: func() []protocol.NodeID {
			return slices.DeleteFunc([]protocol.NodeID{1, 2, 3, 4}, func(other protocol.NodeID) bool { return other == id })
		},
		Dial:         h.dial,
		SaveIdentity: func(i Identity) error { return h.store(func() { h.identity = i }) },
		SaveMemo:     func(m ledger.Memo) error { return h.store(func() { h.memo = m }) },
		Log:          logstore.NewMemory(), Snapshots: raft.NewInmemSnapshotStore(), ProbeDisk: fine, CheckRoom: fine,
		Clock: func() time.Duration { return time.Since(began) },
		Settings: Settings{CheckInterval: 100 * time.Millisecond, CheckTimeout: 300 * time.Millisecond,
			ElectionTimeout: 600 * time.Millisecond},
		Logger: hclog.NewNullLogger(), RaftLogger: hclog.NewNullLogger(), Floor: r.newFloor()}
	r.must(PrepareFloor(h.config.Floor, h.config.Log))
	if id <= 3 {
		h.config.Nodes = []string{"n1:1", "n2:1", "n3:1"}
		h.identity.Founders = map[protocol.NodeID]string{1: "1", 2: "2", 3: "3"}
	}
	return h
}

func (r *rig) newFloor() *fencing.Floor {
	floor, err := fencing.OpenFloor(filepath.Join(r.TempDir(), "fencing.json"))
	r.must(err)
	return floor
}

func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// refused expects an error that contains why.
func (r *rig) refused(err error, why string) {
	r.Helper()
	if err == nil || !strings.Contains(err.Error(), why) {
		r.Errorf("got %v, want an error with %q", err, why)
	}
}

// commit commits a reserved key, and waits until all nodes have applied it.
func (r *rig) commit(write command.KvWrite, err error) {
	r.Helper()
	r.must(r.primary.CommitRule(r.Context(), write, err))
	time.Sleep(100 * time.Millisecond)
}

// start starts the node, or restarts it, with what it has stored.
func (h *host) start() (err error) {
	h.stop()
	_, h.wire = raft.NewInmemTransport(raft.ServerAddress(h.config.Address))
	h.config.Wire, h.config.Identity, h.config.Memo = h.wire, h.identity, h.memo
	if h.Node, err = New(h.config); err != nil {
		return err
	}
	steps := slices.DeleteFunc(h.Steps(), func(s Step) bool { return s.Name == "upkeep" })
	if err := Take(h.rig.Context(), steps); err != nil {
		return err
	}
	for _, other := range h.rig.hosts {
		if other.running.Load() != nil {
			h.wire.Connect(other.wire.LocalAddr(), other.wire)
			other.wire.Connect(h.wire.LocalAddr(), h.wire)
		}
	}
	h.running.Store(h.Node)
	return nil
}

// cut ends Raft's connections of the node. Other messages still pass.
func (h *host) cut() {
	h.wire.DisconnectAll()
	for _, other := range h.rig.hosts {
		other.wire.Disconnect(h.wire.LocalAddr())
	}
}

func (h *host) stop() {
	if h.running.Store(nil); h.Node != nil {
		h.cut()
		_ = h.Abort()
	}
}

func (h *host) store(change func()) error {
	if h.full.Load() {
		return errInjected
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	change()
	return nil
}

// says makes the node answer everything with that introduction.
func (h *host) says(i peers.Introduction) {
	h.answer.Store(new(answerer(func(protocol.Message) (protocol.Message, error) {
		return introduces(i)
	})))
}

func (h *host) Call(ctx context.Context, to protocol.NodeID, m protocol.Message) (protocol.Message, error) {
	if h.rig.hosts[to].hangs.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if trip := h.rig.trips.Load(); trip != nil && !upkeep.Pause(ctx, trip(h.id, to)) {
		return nil, ctx.Err()
	}
	if answer := h.rig.hosts[to].answer.Load(); answer != nil {
		return (*answer)(m)
	}
	if n := h.rig.hosts[to].running.Load(); n != nil {
		return n.HandleMessage(ctx, h.id, m)
	}
	return nil, failover.ErrNotSent
}

func (h *host) SetCluster(string)                 {}
func (h *host) Expected() bool                    { return h.twin }
func (h *host) Claimant() string                  { return "" }
func (h *host) Twin(context.Context, string) bool { return h.twin }

func (h *host) Fence(context.Context, protocol.Epoch) error { return nil }
func (h *host) Contents() failover.Contents                 { return *h.contents.Load() }
func (h *host) Discard(context.Context) error               { h.discards++; return nil }

func (h *host) Demote(context.Context, failover.Demotion) error {
	time.Sleep(h.demotion.Load())
	return nil
}

func (h *host) Condition() failover.Condition { return h.reports.Load() }

func (h *host) Position(context.Context) (protocol.Position, error) {
	if h.emptied.Load() {
		return protocol.Position{}, position.ErrLost
	}
	if h.unread.Load() {
		return protocol.Position{}, errors.New("this data has no position")
	}
	if own := h.position.Load(); own != nil {
		return *own, nil
	}
	return *h.rig.end.Load(), nil
}

func (h *host) Promote(_ context.Context, p failover.Promotion) error {
	h.rig.end.Store(&protocol.Position{Timeline: p.Epoch, LSN: h.rig.end.Load().LSN + 10})
	time.AfterFunc(time.Millisecond, p.Acknowledging)
	if promoted := h.promoted.Load(); promoted != nil {
		promoted(p)
	}
	return nil
}

func introduces(i peers.Introduction) (protocol.Message, error) {
	payload, err := json.Marshal(i)
	return protocol.ForwardReply{Status: protocol.ForwardOK, Payload: payload}, err
}
