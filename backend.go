package ha

import (
	"context"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/httpapi"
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
