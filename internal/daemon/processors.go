package daemon

import (
	"context"
	"sync"

	"github.com/aiondb/aiondb-ha/internal/priority"
)

// economize lets an idle node run on one processor until ctx ends, and gives it all at each event. That needs a raised
// priority for every thread, and the thread of a role command has none.
func (s *server) economize(ctx context.Context) (wait func()) {
	var tasks sync.WaitGroup
	if priority.Raised() && s.settings.RoleCommand == "" && s.process.getenv("GOMAXPROCS") == "" {
		tasks.Go(func() { priority.Economize(ctx, s.node.ID()) })
		tasks.Go(func() {
			for range s.node.Events(ctx) {
				priority.ExpectWork()
			}
		})
	}
	return tasks.Wait
}
