package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"iter"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

// watchPrimary streams what this node knows about the primary. It needs no quorum and no leader.
func (s *service) watchPrimary(w http.ResponseWriter, r *request) error {
	return streamStates(s, w, r, s.backend.WatchPrimary)
}

// watchReads streams whether this node's database should get reads.
func (s *service) watchReads(w http.ResponseWriter, r *request) error {
	return streamStates(s, w, r, s.backend.WatchReads)
}

// reads answers how current the reads of this node's database are.
func (s *service) reads(ctx context.Context, r *request) (api.ReadState, error) {
	var numbers [2]uint64
	for i, name := range []string{"timeline", "lsn"} {
		var err error
		if numbers[i], err = strconv.ParseUint(cmp.Or(r.query.Get(name), "0"), 10, 64); err != nil {
			return api.ReadState{}, badRequest("parameter %s=%q: want a decimal number", name, r.query.Get(name))
		}
	}
	until := protocol.Position{Timeline: protocol.Epoch(numbers[0]), LSN: protocol.LSN(numbers[1])}
	return s.backend.Reads(ctx, until), nil
}

// streamStates sends the states of a watch for proxies as events.
func streamStates[State any](s *service, w http.ResponseWriter, r *request,
	watch func(ctx context.Context, parks bool) iter.Seq[State]) error {
	parks, err := r.flag("parks", false)
	if err != nil {
		return err
	}
	leave, err := s.enterWatches(r, 1)
	if err != nil {
		return err
	}
	defer leave()
	out := newEventWriter(w)
	if r.Method == http.MethodHead {
		return nil
	}
	var beats sync.WaitGroup
	defer beats.Wait()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	var writing sync.Mutex
	send := func(text string) {
		writing.Lock()
		defer writing.Unlock()
		if out.raw(text) != nil {
			cancel()
		}
	}
	beats.Go(func() {
		for {
			select {
			case <-time.After(s.heartbeat):
				send(": alive\n\n")
			case <-ctx.Done():
				return
			}
		}
	})
	for state := range watch(ctx, parks) {
		document, _ := json.Marshal(state) // strings and integers cannot fail
		send("data: " + string(document) + "\n\n")
	}
	return nil
}
