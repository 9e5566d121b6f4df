package core

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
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
		if asked.Load() > 3*maxReadCalls {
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

// The answers of questions that were under way when a read began are of no use to it, and neither is a failure.
func TestReadTakesOnlyTheSuccessOfALaterQuestion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, release := newSharedReads(), make(chan struct{})
		var asked atomic.Int64
		ask := func() (protocol.Message, error) {
			number := asked.Add(1)
			<-release
			if number == maxReadCalls+1 {
				return protocol.ForwardReply{Status: protocol.ForwardNotLeader}, nil
			}
			return protocol.ForwardReply{Status: protocol.ForwardOK, Payload: []byte{byte(number)}}, nil
		}
		for range maxReadCalls {
			go func() { _, _ = s.answerFor(t.Context(), ask) }()
		}
		synctest.Wait()
		var failed atomic.Int64
		for range 10 {
			go func() {
				answer, _ := s.answerFor(t.Context(), ask)
				if reply := answer.(protocol.ForwardReply); reply.Status != protocol.ForwardOK {
					failed.Add(1)
				} else if reply.Payload[0] <= maxReadCalls {
					t.Errorf("a read has taken the answer to question %d, which was asked before it", reply.Payload[0])
				}
			}()
		}
		impatient, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := s.answerFor(impatient, ask); err == nil {
			t.Error("a read has waited beyond its deadline")
		}
		for range maxReadCalls + 1 { // one by one, so that the failure comes while reads wait
			release <- struct{}{}
			synctest.Wait()
		}
		close(release)
		synctest.Wait()
		if failed.Load() != 1 {
			t.Errorf("one question has failed, and %d reads", failed.Load())
		}
	})
}
