package core

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
	"github.com/aiondb/aiondb-ha/protocol"
)

//test:long
func TestDryRunStoresNothing(t *testing.T) {
	inRig(t, func(r *rig) {
		r.primary.answer.Store(new(answerer(func(m protocol.Message) (protocol.Message, error) {
			if request, _ := m.(protocol.ForwardRequest); request.Kind == protocol.ForwardSwitchover {
				t.Error("the primary has got an order") // the rig passes the context on, and a network does not
			}
			from := r.replica.id
			if beat, is := m.(protocol.Heartbeat); is {
				from = beat.NodeID
			}
			return r.primary.HandleMessage(r.Context(), from, m)
		})))
		r.exchange()
		time.Sleep(time.Second)
		index, times := r.primary.Consensus.Raft().LastIndex(), r.primary.times.Load()
		timing := fsm.Timing{CheckInterval: time.Second / 5, CheckTimeout: time.Second, ElectionTimeout: 3 * time.Second}
		for _, h := range r.founders() {
			ctx := dry.With(r.Context())
			r.must(h.Pause(ctx, fsm.Mark{}))
			r.must(h.Members.Add(ctx, r.blank.id, MemberOptions{}))
			r.must(h.Members.Remove(ctx, r.third.id, MemberOptions{AcceptRisk: true}))
			r.must(h.Timing.Set(ctx, timing))
			_, err := h.Timing.Reset(ctx, timing)
			r.must(err)
			_, err = h.Propose(ctx, command.AssignShard{NodeID: 9})
			r.refused(err, "node 9")
			r.refused(h.Handovers.Switchover(ctx, r.primary.id), "already primary")
			if r.must(h.Handovers.Switchover(ctx, r.third.id)); dry.Of(ctx).Primary != r.third.id {
				t.Errorf("node %d names the target %d", h.id, dry.Of(ctx).Primary)
			}
		}
		r.third.reports.Store(failover.Condition{Fault: "it is sick"})
		for _, h := range r.founders() {
			r.refused(h.Handovers.Switchover(dry.With(r.Context()), r.third.id), "not ready: it is sick")
		}
		if now := r.primary.Consensus.Raft().LastIndex(); now != index || r.primary.times.Load() != times {
			t.Errorf("the log has grown from %d to %d, or the timing has changed", index, now)
		}
	})
}

func TestDryRecoveryTakesNoPledge(t *testing.T) {
	inRig(t, func(r *rig) {
		r.primary.stop()
		r.replica.stop()
		time.Sleep(5 * time.Second)
		order := RecoveryOrder{Confirm: true, Lost: []protocol.NodeID{r.primary.id, r.replica.id}}
		_, err := r.third.Recoverer.Recover(dry.With(r.Context()), order)
		r.refused(err, "--alone")
		order.Alone = true
		_, err = r.third.Recoverer.Recover(dry.With(r.Context()), order)
		if r.must(err); r.third.dir.Pledge().Epoch != 0 || len(r.third.Consensus.Voters()) != 3 {
			t.Error("the recovery has begun")
		}
	})
}
