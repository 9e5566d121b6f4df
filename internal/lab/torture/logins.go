package torture

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

const (
	// stormRate is the number of logins a second at all servers together. Each costs a process, even if it is refused.
	stormRate = 200
	// stormClients is the number of clients of each server. A client waits for its answer, as one in a pool does.
	stormClients = 8
	// stormAcks is the number of acknowledged writes that show a recovery. A few may be from before the blackout.
	stormAcks = 20
)

// loginStorm kills every node, and starts all again while clients log in without a back-off. The storm lasts until a
// write is acknowledged, and then for the time of the step. So a recovery that needs calm breaks the bound.
func (j *injector) loginStorm(ctx context.Context, s Step) error {
	calm := startLogins(ctx, j.cluster.DataNodes())
	err := j.blackout(ctx, Step{Pick: s.Pick})
	if err == nil {
		limited, cancel := context.WithTimeout(ctx, wholeTimeout)
		_ = j.load.WaitAcks(limited, stormAcks) // the verdict judges the gap
		cancel()
	}
	hold(ctx, s.For)
	j.logins += calm()
	return err
}

// startLogins lets clients log in at the servers of nodes until calm is called, which returns the number of attempts.
func startLogins(ctx context.Context, nodes []localcluster.Node) (calm func() int) {
	ctx, cancel := context.WithCancel(ctx)
	var clients sync.WaitGroup
	var attempts atomic.Int64
	due := time.NewTicker(time.Second / stormRate)
	for i := range stormClients * len(nodes) {
		clients.Go(func() {
			for {
				select {
				case <-due.C:
				case <-ctx.Done():
					return
				}
				attempts.Add(1)
				_ = execute(ctx, nodes[i%len(nodes)], "SELECT 1") // a server that recovers refuses
			}
		})
	}
	return func() int {
		cancel()
		clients.Wait()
		due.Stop()
		return int(attempts.Load())
	}
}
