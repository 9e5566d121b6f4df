package httpapi

import (
	"context"
	"encoding/json"
	"net/http"
	"sync"
	"time"
)

// watchPrimary streams what this node knows about the primary. It needs no quorum and no leader.
func (s *service) watchPrimary(w http.ResponseWriter, r *request) error {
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
	for state := range s.backend.WatchPrimary(ctx, parks) {
		document, _ := json.Marshal(state) // strings and integers cannot fail
		send("data: " + string(document) + "\n\n")
	}
	return nil
}
