package route

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// The answers of questions that were under way when a read began are of no use to it, and neither is a failure.
func TestReadTakesOnlyTheSuccessOfALaterQuestion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, release := newSharedReads(), make(chan struct{})
		var asked atomic.Int64
		ask := func() (protocol.Message, error) {
			number := asked.Add(1)
			<-release
			if number == MaxReadCalls+1 {
				return protocol.ForwardReply{Status: protocol.ForwardNotLeader}, nil
			}
			return protocol.ForwardReply{Status: protocol.ForwardOK, Payload: []byte{byte(number)}}, nil
		}
		for range MaxReadCalls {
			go func() { _, _ = s.answerFor(t.Context(), ask) }()
		}
		synctest.Wait()
		var failed atomic.Int64
		for range 10 {
			go func() {
				answer, _ := s.answerFor(t.Context(), ask)
				if reply := answer.(protocol.ForwardReply); reply.Status != protocol.ForwardOK {
					failed.Add(1)
				} else if reply.Payload[0] <= MaxReadCalls {
					t.Errorf("a read has taken the answer to question %d, which was asked before it", reply.Payload[0])
				}
			}()
		}
		impatient, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := s.answerFor(impatient, ask); err == nil {
			t.Error("a read has waited beyond its deadline")
		}
		for range MaxReadCalls + 1 { // one by one, so that the failure comes while reads wait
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
