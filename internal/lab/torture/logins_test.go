package torture

import (
	"net"
	"os"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
)

func TestStormOfLoginsGoesOnAfterRefusals(t *testing.T) {
	dir, err := os.MkdirTemp("", "storm") // the paths of t.TempDir are too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	node := localcluster.Node{ID: 1, DataDir: dir, WALAddr: "127.0.0.1:1"}
	if err := os.Mkdir(node.PostgresDir(), 0o700); err != nil {
		t.Fatal(err)
	}
	server, err := net.Listen("unix", pgwire.SocketPath(node.PostgresDir(), node.PostgresPort()))
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	_ = server.(*net.UnixListener).SetDeadline(time.Now().Add(time.Minute))
	calm := startLogins(t.Context(), []localcluster.Node{node})
	const refusals = 3 * stormClients
	for range refusals {
		conn, err := server.Accept()
		if err != nil {
			t.Error(err)
			break
		}
		conn.Close()
	}
	if attempts := calm(); attempts < refusals {
		t.Errorf("%d attempts are counted, and the server has refused %d", attempts, refusals)
	}
}
