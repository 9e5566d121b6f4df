package overview

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/protocol"
)

type countingPeer struct{ calls atomic.Int32 }

func (p *countingPeer) Call(ctx context.Context, to protocol.NodeID, m protocol.Message) (protocol.Message, error) {
	p.calls.Add(1)
	return olderPeer{}.Call(ctx, to, m)
}

func TestPeersAreAskedAfterTheLastChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const changesFor = 10 * time.Second
		peer, began := &countingPeer{}, time.Now()
		r := New(Config{Local: 1, Dir: t.TempDir(), Peers: peer, Logger: hclog.NewNullLogger(),
			Nodes:   func() []api.NodeInfo { return view("rP") },
			Epoch:   func() protocol.Epoch { return protocol.Epoch(1 + min(time.Since(began), changesFor)/time.Second) },
			Journal: func(uint64) []failover.Record { return nil }, Start: func() Start { return Start{} }})
		for _, step := range []struct {
			lasts time.Duration
			calls int32
		}{{changesFor + time.Second, 0}, {time.Minute, exchangesPerChange}} {
			ctx, cancel := context.WithTimeout(t.Context(), step.lasts)
			r.Run(ctx)
			cancel()
			if got := peer.calls.Load(); got != step.calls {
				t.Errorf("%d requests after %v, want %d", got, time.Since(began), step.calls)
			}
		}
	})
}
