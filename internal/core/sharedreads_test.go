package core

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/protocol"
)

// answerReads makes the leader pass its answers to reads through change, with the number of the question.
func (r *rig) answerReads(change func(number int64, answer protocol.Message) protocol.Message) *atomic.Int64 {
	var asked atomic.Int64
	r.primary.answer.Store(new(answerer(func(m protocol.Message) (protocol.Message, error) {
		answer, err := r.primary.HandleMessage(r.Context(), r.replica.id, m)
		if request, is := m.(protocol.ForwardRequest); is && request.Kind == protocol.ForwardReadIndex {
			answer = change(asked.Add(1), answer)
		}
		return answer, err
	})))
	return &asked
}

func TestBurstOfReadsSharesQuestions(t *testing.T) {
	inRig(t, func(r *rig) {
		asked := r.answerReads(func(_ int64, answer protocol.Message) protocol.Message {
			time.Sleep(time.Millisecond)
			return answer
		})
		var all sync.WaitGroup
		for range 200 {
			all.Go(func() {
				if _, err := r.replica.Read(r.Context(), fsm.Linearizable, func(*fsm.State) {}); err != nil {
					r.Error(err)
				}
			})
		}
		all.Wait()
		if asked.Load() > 3*route.MaxReadCalls {
			r.Errorf("200 reads have asked the leader %d times", asked.Load())
		}
	})
}

func TestHangingQuestionHoldsUpNoOtherRead(t *testing.T) {
	inRig(t, func(r *rig) {
		release := make(chan struct{})
		defer close(release)
		r.answerReads(func(number int64, answer protocol.Message) protocol.Message {
			if number == 1 {
				<-release
			}
			return answer
		})
		go func() { _, _ = r.replica.Read(r.Context(), fsm.Linearizable, func(*fsm.State) {}) }()
		synctest.Wait()
		written, err := r.primary.Propose(r.Context(), command.KvWrite{Key: []byte("k")})
		r.must(err)
		fresh, err := r.replica.Read(r.Context(), fsm.Linearizable, func(*fsm.State) {})
		if err != nil || fresh.Index < written.Index {
			r.Errorf("read at %d after a write at %d: %v", fresh.Index, written.Index, err)
		}
	})
}
