package httpapi

import (
	"context"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Operator is the part of a Backend that controls the cluster.
type Operator interface {
	// Switchover makes another node primary, the best replica for protocol.NoNode.
	Switchover(ctx context.Context, to protocol.NodeID) error
	Rules() api.Rules
	// Pause and Resume affect the whole cluster.
	Pause(ctx context.Context, reason string) error
	Resume(ctx context.Context) error
	BeginMaintenance(ctx context.Context, id protocol.NodeID, reason string) error
	EndMaintenance(ctx context.Context, id protocol.NodeID) error
	// AddMember adds a node to the cluster, and returns its ID.
	AddMember(ctx context.Context, m api.AddMember) (protocol.NodeID, error)
	// RemoveMember removes a node from the cluster for good.
	RemoveMember(ctx context.Context, m api.RemoveMember) error
	// ReplaceMember makes a node that has lost its state directory a voter again.
	ReplaceMember(ctx context.Context, m api.Replace) error
	// Move orders that exactly some members vote.
	Move(ctx context.Context, m api.Move) error
	// Timing returns the timing of the cluster, and SetTiming changes it.
	Timing() api.ClusterTiming
	SetTiming(ctx context.Context, timing api.Timing, reason string) error
	// ResetTiming changes it without a quorum.
	ResetTiming(ctx context.Context, timing api.Timing, reason string) (api.TimingReset, error)
	// AutoTiming lets the cluster choose it.
	AutoTiming(ctx context.Context, reason string) (api.TimingReset, error)
	// DiscardData orders a node to give up data that is not the cluster's.
	DiscardData(ctx context.Context, id protocol.NodeID, reason string) error
	// Recover plans how the running nodes go on without a majority, and does that if the order confirms it.
	Recover(ctx context.Context, order api.Recover) (api.Recovery, error)
	// PermitFailover lets one node become primary next although failover is paused
	// or the node is too far behind.
	PermitFailover(ctx context.Context, id protocol.NodeID, reason string) error
}

// operatorRoutes declares the routes that control the cluster.
func (s *service) operatorRoutes() []route {
	return []route{
		{pattern: "POST /v1/switchover", id: "switchover", need: ScopeAdmin, local: owners, params: "dry_run",
			summary: "Make another node primary",
			example: `{"to": 2}`, handler: accepts(s.switchover)},
		{pattern: "GET /v1/pause", id: "rules", need: ScopeRead, local: anyUser, params: "stale",
			summary: "The rules for failover", handler: shows(s.backend.Rules)},
		{pattern: "POST /v1/pause", id: "pause", need: ScopeAdmin, local: owners, params: "dry_run",
			summary: "Pause failover, or put a node into maintenance", example: `{"reason": "a new switch"}`,
			handler: accepts(s.pause)},
		{pattern: "DELETE /v1/pause", id: "resume", need: ScopeAdmin, local: owners, params: "node dry_run",
			summary: "End the pause, or the maintenance of a node", handler: answers(s.resume)},
		{pattern: "POST /v1/failover", id: "permitFailover", need: ScopeAdmin, local: owners, params: "dry_run",
			summary: "Let a node take over, although writes may be lost",
			example: `{"to": 2, "reason": "node 1 is lost"}`, handler: accepts(s.permit)},
		{pattern: "GET /v1/timing", id: "timing", need: ScopeRead, local: anyUser,
			summary: "The timeouts of the cluster",
			handler: shows(s.backend.Timing)},
		{pattern: "POST /v1/timing", id: "setTiming", need: ScopeAdmin, local: owners, params: "dry_run",
			summary: "Change the timeouts",
			example: `{"health_check_timeout_ms": 1000}`, handler: accepts(s.setTiming)},
		{pattern: "POST /v1/timing/reset", id: "resetTiming", need: ScopeAdmin, local: owners, params: "dry_run",
			summary: "Change the timeouts without a quorum", example: `{"health_check_timeout_ms": 1000}`,
			handler: accepts(s.resetTiming)},
		{pattern: "POST /v1/timing/auto", id: "autoTiming", need: ScopeAdmin, local: owners, params: "dry_run",
			summary: "Let the cluster choose its timeouts", example: `{"reason": "a node has moved"}`,
			handler: accepts(s.autoTiming)},
		{pattern: "POST /v1/members", id: "addMember", need: ScopeAdmin, local: owners, params: "dry_run",
			summary: "Add a node to the cluster",
			example: `{"address": "10.0.0.4:7600"}`, handler: accepts(s.memberAdd)},
		{pattern: "POST /v1/members/remove", id: "removeMember", need: ScopeAdmin, local: owners, params: "dry_run",
			summary: "Remove a node for good", example: `{"node": 4}`, handler: accepts(s.memberRemove)},
		{pattern: "POST /v1/move", id: "move", need: ScopeAdmin, local: owners, params: "dry_run",
			summary: "Move the cluster to some of its members", example: `{"to": [1, 2, 3]}`, handler: accepts(s.move)},
		{pattern: "POST /v1/replace", id: "replaceMember", need: ScopeAdmin, local: owners, params: "dry_run",
			summary: "Accept the new state directory of a node", example: `{"node": 2}`, handler: accepts(s.replace)},
		{pattern: "POST /v1/discard", id: "discardData", need: ScopeAdmin, local: owners, params: "dry_run",
			summary: "Order a node to give up data that is not the cluster's", example: `{"node": 2}`,
			handler: accepts(s.discard)},
		{pattern: "POST /v1/recover", id: "recover", need: ScopeAdmin, local: owners, params: "dry_run",
			summary: "Go on with the running nodes after the majority is lost; without confirm, only show what that loses",
			example: `{"lost": [1, 2, 3], "confirm": true}`, handler: accepts(s.backend.Recover)},
	}
}

// switchover answers after the new primary has taken over.
func (s *service) switchover(ctx context.Context, body api.Switchover) (api.Status, error) {
	err := s.backend.Switchover(ctx, body.To)
	status := s.backend.Status()
	if outcome := dry.Of(ctx); outcome != nil {
		status.Primary, status.PrimaryAddress = outcome.Primary, ""
	}
	return status, err
}

// rulesAfter returns the rules for failover after a change, with the error of that change.
func (s *service) rulesAfter(err error) (api.Rules, error) { return s.backend.Rules(), err }

func (s *service) pause(ctx context.Context, body api.Pause) (api.Rules, error) {
	if body.Node != protocol.NoNode {
		return s.rulesAfter(s.backend.BeginMaintenance(ctx, body.Node, body.Reason))
	}
	return s.rulesAfter(s.backend.Pause(ctx, body.Reason))
}

func (s *service) resume(ctx context.Context, r *request) (api.Rules, error) {
	text := r.query.Get("node")
	if text == "" {
		return s.rulesAfter(s.backend.Resume(ctx))
	}
	id, err := protocol.ParseNodeID(text)
	if err != nil {
		return api.Rules{}, badRequest("%v", err)
	}
	return s.rulesAfter(s.backend.EndMaintenance(ctx, id))
}

func (s *service) permit(ctx context.Context, body api.PermitFailover) (api.Rules, error) {
	if body.To == protocol.NoNode {
		return api.Rules{}, badRequest(`want {"to": 2, "reason": "..."}: name the node that may take over`)
	}
	rules, err := s.rulesAfter(s.backend.PermitFailover(ctx, body.To, body.Reason))
	if outcome := dry.Of(ctx); outcome != nil {
		rules.Permit = &api.Permit{NodeID: body.To, Position: outcome.Position}
	}
	return rules, err
}

func (s *service) setTiming(ctx context.Context, body api.SetTiming) (api.ClusterTiming, error) {
	if body.HealthCheckTimeoutMS == 0 {
		return api.ClusterTiming{}, badRequest(`want {"health_check_timeout_ms": 500, "reason": "..."}`)
	}
	err := s.backend.SetTiming(ctx, body.Timing, body.Reason)
	return s.backend.Timing(), err
}

func (s *service) resetTiming(ctx context.Context, body api.SetTiming) (api.TimingReset, error) {
	if body.HealthCheckTimeoutMS == 0 {
		return api.TimingReset{}, badRequest(`want {"health_check_timeout_ms": 1000, "reason": "..."}`)
	}
	return s.backend.ResetTiming(ctx, body.Timing, body.Reason)
}

func (s *service) autoTiming(ctx context.Context, body api.AutoTiming) (api.TimingReset, error) {
	return s.backend.AutoTiming(ctx, body.Reason)
}

func (s *service) memberAdd(ctx context.Context, body api.AddMember) (api.MemberChanged, error) {
	if body.Address == "" {
		return api.MemberChanged{}, badRequest(`want {"address": "10.0.0.4:7600", "reason": "..."}`)
	}
	id, err := s.backend.AddMember(ctx, body)
	return api.MemberChanged{NodeID: id}, err
}

func (s *service) memberRemove(ctx context.Context, body api.RemoveMember) (api.MemberChanged, error) {
	if body.Node == protocol.NoNode {
		return api.MemberChanged{}, badRequest(`want {"node": 3, "reason": "..."}`)
	}
	return api.MemberChanged{NodeID: body.Node}, s.backend.RemoveMember(ctx, body)
}

// move answers when the order is stored.
func (s *service) move(ctx context.Context, body api.Move) (api.Status, error) {
	if len(body.To) == 0 {
		return api.Status{}, badRequest(`want {"to": [4, 5, 6], "reason": "..."}: name all nodes that are to vote`)
	}
	err := s.backend.Move(ctx, body)
	return s.backend.Status(), err
}

func (s *service) replace(ctx context.Context, body api.Replace) (api.Rules, error) {
	if body.Node == protocol.NoNode {
		return api.Rules{}, badRequest(`want {"node": 2, "reason": "..."}: name the node that has lost its state directory`)
	}
	return s.rulesAfter(s.backend.ReplaceMember(ctx, body))
}

func (s *service) discard(ctx context.Context, body api.Discard) (api.Rules, error) {
	if body.Node == protocol.NoNode {
		return api.Rules{}, badRequest(
			`want {"node": 2, "reason": "..."}: name the node that has data which is not the cluster's`)
	}
	return s.rulesAfter(s.backend.DiscardData(ctx, body.Node, body.Reason))
}
