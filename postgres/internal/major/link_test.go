package major

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The link to the source is cut, and a neighbor lacks the manifest too. That is no reason for a full copy, unless the
// neighbor has had it.
func TestCutLinkCausesNoCopy(t *testing.T) {
	home := oldHome(t, "replica")
	home.Node = 3
	dial := func(_ context.Context, id protocol.NodeID) (net.Conn, error) {
		if id == 1 {
			return nil, io.ErrClosedPipe
		}
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			_, _ = far.Write([]byte{1})
			_, _ = pgwire.ReadStartup(far)
			_, _ = far.Write(make([]byte, 8))
		}()
		return near, nil
	}
	u := &Upgrader{Server: &process.Server{Home: home}, Peers: &session.Peers{DialNode: dial}}
	for stage, stale := range map[upgrade.Stage]bool{upgrade.Checked: false, upgrade.Finished: true} {
		_, err := u.fetch(t.Context(), upgrade.Order{Source: 1, New: "7", Nodes: []upgrade.Node{{ID: 2, Stage: stage}}})
		if err == nil || errors.Is(err, errStale) != stale {
			t.Errorf("the neighbor is %s, and the error is: %v", stage, err)
		}
	}
}
