package aiondb

import (
	"context"
	"fmt"
	"os"
	"testing"

	"github.com/aiondb/aiondb-ha/aiondb/internal/gate"
)

func TestClientCheckpointsBesideTheNodesTransactions(t *testing.T) {
	for _, unscheduled := range []bool{false, true} {
		t.Run(fmt.Sprint("unscheduled=", unscheduled), func(t *testing.T) {
			g := newGroup(t, 1)
			g.tune = func(c *Config) { c.Unscheduled = unscheduled }
			c := g.begin(1)
			control, ended := g.DBs[1].server.control, make(chan error)
			ctx, stop := context.WithCancel(t.Context())
			defer func() {
				stop()
				g.Must(<-ended)
			}()
			go func() {
				var err error
				for err == nil && ctx.Err() == nil {
					_, err = control.insist(t.Context(), "BEGIN; "+gate.TransactionQuery+"; SELECT pg_sleep(0.01); ROLLBACK")
				}
				ended <- err
			}()
			for range 3 {
				c.Do("CHECKPOINT", "SELECT pg_sleep(0.01); CHECKPOINT")
				if os.Getenv("AIONDB_BIN") != "" { // the stand-in lacks the extended protocol
					g.Must(c.ExecParams(t.Context(), "checkpoint", nil, nil, nil, nil).Read().Err)
				}
			}
		})
	}
}
