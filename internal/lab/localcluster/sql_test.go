package localcluster

import (
	"net"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
)

func TestClientsPauseAfterALockedOutLogin(t *testing.T) {
	dir, err := os.MkdirTemp("", "sql") // the paths of t.TempDir are too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	node := Node{ID: 1, DataDir: dir, WALAddr: "127.0.0.1:1"}
	if err := os.Mkdir(node.PostgresDir(), 0o700); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("unix", pgwire.SocketPath(node.PostgresDir(), node.PostgresPort()))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	var logins atomic.Int64
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			logins.Add(1)
			pgwire.ReadStartup(conn)
			conn.Write(pgwire.Message('E', []byte("SFATAL\x00C"+LockedOut+"\x00Mlock timeout\x00\x00")))
			conn.Close()
		}
	}()
	transport, began := newSQLTransport(nil, nil), time.Now()
	for range 100 {
		if _, err := transport.take(t.Context(), node); err == nil {
			t.Fatal("a login has succeeded")
		}
	}
	before := logins.Load()
	if most := 1 + int64(time.Since(began)/LockedOutFor); before > most {
		t.Errorf("%d logins, want at most %d", before, most)
	}
	transport.nextLogin[node.ID] = time.Now()
	if transport.take(t.Context(), node); logins.Load() != before+1 {
		t.Error("no login follows the pause")
	}
}
