package route

import (
	"context"
	"sync"

	"github.com/aiondb/aiondb-ha/protocol"
)

// MaxReadCalls is how many questions for the read index a node has under way. With one, a dead connection would hold
// up every read. With one for each read, a burst costs the leader TLS handshakes, and takes the places of other calls.
const MaxReadCalls = 2

// sharedReads lets concurrent reads share the leader's answer.
type sharedReads struct {
	places chan struct{} // one for each question under way

	mu       sync.Mutex
	asked    uint64                // the number of the newest question
	answered uint64                // of the newest one that has succeeded
	answer   protocol.ForwardReply // to that one
}

func newSharedReads() *sharedReads { return &sharedReads{places: make(chan struct{}, MaxReadCalls)} }

// answerFor returns the answer to a question that was asked after this call began, so the index covers every write
// that was acknowledged before. It calls ask unless another read has got such an answer. Failures are not shared.
func (s *sharedReads) answerFor(ctx context.Context, ask func() (protocol.Message, error)) (protocol.Message, error) {
	s.mu.Lock()
	earlier := s.asked
	s.mu.Unlock()
	select {
	case s.places <- struct{}{}:
		defer func() { <-s.places }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}

	s.mu.Lock()
	if s.answered > earlier {
		defer s.mu.Unlock()
		return s.answer, nil
	}
	s.asked++
	number := s.asked
	s.mu.Unlock()

	answer, err := ask()
	if reply, is := answer.(protocol.ForwardReply); is && err == nil && reply.Status == protocol.ForwardOK {
		s.mu.Lock()
		defer s.mu.Unlock()
		if number > s.answered {
			s.answered, s.answer = number, reply
		}
	}
	return answer, err
}
