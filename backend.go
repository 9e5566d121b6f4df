package ha

import (
	"context"
	"iter"
	"math"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/apiview"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/httpapi"
	"github.com/aiondb/aiondb-ha/internal/httpapi/metrics"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/protocol"
)

// backend adapts a Node to the HTTP API.
type backend struct{ *Node }

var _ httpapi.Backend = backend{}

// AddMember implements httpapi.Backend.
func (b backend) AddMember(ctx context.Context, m api.AddMember) (protocol.NodeID, error) {
	return b.Node.AddMember(ctx, m.Address, MemberOptions{Replica: m.Replica, AcceptRisk: m.AcceptRisk, Reason: m.Reason})
}

// RemoveMember implements httpapi.Backend.
func (b backend) RemoveMember(ctx context.Context, m api.RemoveMember) error {
	return b.Node.RemoveMember(ctx, m.Node, MemberOptions{AcceptRisk: m.AcceptRisk, Reason: m.Reason})
}

// Upgrade implements httpapi.Backend.
func (b backend) Upgrade() api.Upgrade { return apiview.Upgrade(b.core.Upgrades.Last()) }

// BeginUpgrade implements httpapi.Backend.
func (b backend) BeginUpgrade(ctx context.Context, r api.BeginUpgrade) (api.Upgrade, error) {
	o, err := b.core.Upgrades.Begin(ctx, upgrade.Request(r))
	return apiview.Upgrade(o), err
}

// CancelUpgrade implements httpapi.Backend.
func (b backend) CancelUpgrade(ctx context.Context) (api.Upgrade, error) {
	o, err := b.core.Upgrades.Cancel(ctx)
	return apiview.Upgrade(o), err
}

// Leads implements httpapi.Backend.
func (b backend) Leads() bool {
	leader, _ := b.core.Consensus.Leader()
	return leader == b.config.NodeID
}

// Submit implements httpapi.Backend.
func (b backend) Submit(ctx context.Context, write command.KvWrite,
	revision *uint64) (wait func() (fsm.Result, error)) {
	return b.core.Submit(ctx, write, revision)
}

// Watch implements httpapi.Backend.
func (b backend) Watch(filter fsm.Filter, after fsm.Cursor) (*fsm.Watcher, error) {
	return b.core.FSM.Updates().Watch(filter, after)
}

// Failovers implements httpapi.Backend.
func (b backend) Failovers(ctx context.Context) ([]failover.Failover, map[protocol.NodeID]error) {
	all, silent := b.core.Failovers(ctx)
	return b.recorder.Failovers(all...), silent
}

// WatchPrimary implements httpapi.Backend.
func (b backend) WatchPrimary(ctx context.Context, parks bool) iter.Seq[api.PrimaryState] {
	return func(yield func(api.PrimaryState) bool) {
		for s := range b.core.Driver.WatchPrimary(ctx, parks) {
			state := api.PrimaryState{Node: b.config.NodeID, Epoch: s.Epoch, Primary: s.Primary, Address: s.Address,
				Engine: b.config.Engine, Phase: api.PhaseNone, Awaited: s.Awaited}
			if s.Serving {
				state.Phase = api.PhaseServing
			} else if !s.DrainEnds.IsZero() {
				state.Phase, state.LeftMS = api.PhaseDraining, max(0, time.Until(s.DrainEnds).Milliseconds())
			}
			if !yield(state) {
				return
			}
		}
	}
}

// Reads implements httpapi.Backend.
func (b backend) Reads(ctx context.Context, until protocol.Position) api.ReadState {
	return b.readState(b.readers.Await(ctx, until))
}

// WatchReads implements httpapi.Backend.
func (b backend) WatchReads(ctx context.Context, parks bool) iter.Seq[api.ReadState] {
	return func(yield func(api.ReadState) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(b.life, cancel)()
		for s := range b.readers.Watch(ctx, parks) {
			if !yield(b.readState(s)) {
				return
			}
		}
	}
}

func (b backend) readState(s core.ReadState) api.ReadState {
	state := api.ReadState{Node: b.config.NodeID, Address: b.config.DatabaseAddr, Primary: s.Primary, Epoch: s.Epoch,
		Visible: s.Position, Delayed: s.Delayed, Leaving: s.Leaving, Awaited: s.Awaited}
	if err := b.Err(); err != nil {
		state.Fault = err.Error()
	} else if c := b.core.Reports.Condition(); c == nil || !s.Readable {
		state.Fault = "this node has no database whose replicas answer queries"
	} else {
		state.Fault = c.Fault
	}
	return state
}

// Recover implements httpapi.Backend.
func (b backend) Recover(ctx context.Context, order api.Recover) (api.Recovery, error) {
	if err := b.Err(); err != nil {
		return api.Recovery{}, err
	}
	done, err := b.core.Recoverer.Recover(ctx,
		core.RecoveryOrder{Confirm: order.Confirm, Lost: order.Lost, Alone: order.Alone, Mark: b.mark(ctx, order.Reason)})
	if err != nil {
		return api.Recovery{}, err
	}
	return apiview.Recovery(done, order.Confirm && !dry.Run(ctx)), nil
}

// Metrics implements httpapi.Backend.
func (b backend) Metrics() []metrics.Sample {
	return metrics.Observed{Status: b.Status(), Nodes: b.Nodes(), Port: b.mux.Stats(), Tally: b.core.Driver.Tally(),
		Primary: b.Probe(api.ProbePrimary).OK, Witness: b.config.Witness, LeaseSeconds: b.leaseRemaining(),
		DiskSlow: b.core.Disk.TooSlow(), DiskFull: b.core.Disk.Full() != "",
		LeaderSilence: b.core.Consensus.LongestSilence()}.Samples()
}

// leaseRemaining returns for how long this node may still acknowledge writes without extending
// its lease. It is infinite if no other node can become primary, and 0 on other nodes.
func (n *Node) leaseRemaining() float64 {
	epoch, _ := n.Guard().Epoch()
	switch deadline, err := n.Guard().CheckUntil(epoch); {
	case err != nil:
		return 0
	case deadline == fencing.NoDeadline:
		return math.Inf(1)
	default:
		return max(0, (deadline - n.Guard().Now()).Seconds())
	}
}
