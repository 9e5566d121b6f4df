package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/pace"
)

const (
	// stepTimeout limits one step of a shutdown. The time of the drain is added. Each step has shorter limits of its own,
	// so this one ends only a node that hangs, as on a disk.
	stepTimeout = 14 * time.Second
	// stepTrips is how many round trips to the farthest node a step of a handover gets on top.
	stepTrips = 48
	// requestTimeout limits the requests that are still running at the end.
	requestTimeout = time.Second
)

// step is a part of a shutdown that has begun.
type step struct {
	name  string
	extra time.Duration // what it may take besides the patience for any step
}

// shutDown closes everything, and gives up when that makes no progress. systemd is asked to wait as long.
func (s *server) shutDown(systemd supervisor) error {
	s.log.Info("closing the node")
	patience := stepTimeout + cmp.Or(s.settings.Node.DrainTimeout, ha.DefaultDrainTimeout)
	hung, err := followSteps(patience, s.close, func(limit time.Duration) {
		systemd.say(fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", (limit + pace.Patience).Microseconds()))
	})
	if failure := s.node.Err(); hung && Failed(failure) { // otherwise Close has returned it
		return errors.Join(failure, err)
	}
	return err
}

// followSteps runs work until it returns, or until one of its steps takes too long. A step that recurs is no progress.
// extended gets the limit of each step. If work hangs, it is left behind.
func followSteps(patience time.Duration, work func(begin func(step)) error, extended func(time.Duration),
) (hung bool, err error) {
	steps, done, over := make(chan step), make(chan error, 1), make(chan struct{})
	defer close(over)
	go func() {
		done <- work(func(next step) {
			select {
			case steps <- next:
			case <-over:
			}
		})
	}()
	limit := time.NewTimer(patience)
	defer limit.Stop()
	seen := map[string]bool{}
	for current := (step{}); ; {
		select {
		case err := <-done:
			return false, err
		case next := <-steps:
			if !seen[next.name] {
				seen[next.name], current = true, next
				limit.Reset(patience + next.extra)
				extended(patience + next.extra)
			}
		case <-limit.C:
			return true, fmt.Errorf("the node did not close: it has made no progress for %s, in the step %q: check its disk",
				(patience + current.extra).Round(time.Second), current.name)
		}
	}
}

// close hands over to another node, then closes everything, the database last.
func (s *server) close(begin func(step)) error {
	begin(step{name: "leaving the cluster"})
	watching, stop := context.WithCancel(context.Background())
	var watcher sync.WaitGroup
	defer watcher.Wait()
	watcher.Go(func() { s.watchHandover(watching, begin) })
	errs := []error{s.node.Close()} // ends the event streams too
	stop()
	begin(step{"waiting for the role command", 2 * roleCommandTimeout}) // a run may be under way before the last one
	s.told()
	begin(step{name: "closing the API"})
	s.exporter.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	if s.http.Shutdown(ctx) != nil {
		errs = append(errs, s.http.Close())
	}
	if s.data.DB != nil {
		begin(step{name: "closing the database"})
		errs = append(errs, s.data.DB.Close())
	}
	return errors.Join(errs...)
}

// watchHandover reports the steps of a node that closes, until ctx ends.
func (s *server) watchHandover(ctx context.Context, begin func(step)) {
	var farthest time.Duration
	for _, n := range s.node.Nodes() {
		if n.RoundTrips != nil {
			for _, microseconds := range *n.RoundTrips {
				farthest = max(farthest, time.Duration(microseconds)*time.Microsecond)
			}
		}
	}
	look := time.NewTicker(pace.Poll)
	defer look.Stop()
	for ctx.Err() == nil {
		status := s.node.Status()
		name := "leaving the cluster as " + status.Role.String()
		if c := status.Condition; c != nil && c.Handover != "" {
			name = c.Handover
		}
		if ctx.Err() == nil {
			begin(step{name, stepTrips * farthest})
		}
		select {
		case <-look.C:
		case <-ctx.Done():
		}
	}
}
